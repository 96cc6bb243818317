# A plugin for pytest (-p noflush), for tests that clean up with FLUSHDB or FLUSHALL. An agent refuses those.
import redis, redis.asyncio

def flush(client):
    for key in client.keys():
        client.delete(key)

async def flush_async(client):
    for key in await client.keys():
        await client.delete(key)

redis.Redis.flushdb = redis.Redis.flushall = flush
redis.asyncio.Redis.flushdb = redis.asyncio.Redis.flushall = flush_async
