import os
import sys
import uuid

from sqlalchemy import Column, Integer, Text, create_engine, make_url, text
from sqlalchemy.orm import Session, declarative_base

class Order(declarative_base()):
    __tablename__ = "orders"
    id = Column(Integer, primary_key=True)
    state = Column(Text)

def pay(session):
    data = os.environ["DATA"]
    for id in 42, uuid.UUID(os.environ["UUID"]), "ord_9s6XK":
        for end in session.rollback, session.commit:
            session.get(Order, 1).state = str(id)
            PUBLISH
            end()

url = make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+" + sys.argv[1], query={})
if sys.argv[1] == "asyncpg":
    import asyncio
    from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

    asyncio.run(AsyncSession(create_async_engine(url)).run_sync(pay))
else:
    pay(Session(create_engine(url)))
