import asyncio
import os
import uuid

import asyncpg

async def main():
    connection = await asyncpg.connect(os.environ["DATABASE_URL"])
    data = os.environ["DATA"]
    for id in 42, uuid.UUID(os.environ["UUID"]), "ord_9s6XK":
        for end in "ROLLBACK", "COMMIT":
            await connection.execute("BEGIN")
            await connection.execute("UPDATE orders SET state = $1", str(id))
            PUBLISH
            await connection.execute(end)
    await connection.close()

asyncio.run(main())
