# One transaction pays an order. Between its publish and its commit, another one cancels the order.
import json
import os
from concurrent.futures import ThreadPoolExecutor, wait

from sqlalchemy import Column, Integer, Text, create_engine, make_url, text
from sqlalchemy.orm import Session, declarative_base

class Order(declarative_base()):
    __tablename__ = "orders"
    id = Column(Integer, primary_key=True)
    state = Column(Text)

engine = create_engine(make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+psycopg"))
blocks_another = text("SELECT true FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))")

def change(session, state):
    id = 1
    data = json.dumps(state)
    session.get(Order, id).state = state
    PUBLISH

def cancel():
    with Session(engine) as session, session.begin():
        change(session, "cancelled")

with Session(engine) as session, session.begin():
    change(session, "paid")
    other = ThreadPoolExecutor().submit(cancel)
    while not other.done() and not session.connection().scalar(blocks_another):
        wait([other], timeout=0.01)
other.result()
