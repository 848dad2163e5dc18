// locks.js HOSTS LOCK TTL PREFIX... has one client per prefix, which writes a new key whenever it holds the lock.
// Another client watches the prefixes' parent. A line of input stops the writers.
const path = require('path');
const { setTimeout: sleep } = require('timers/promises');
const { EtcdLockFailedError } = require('etcd3');
const { connect } = require('./connect');
const { report, reportEvents } = require('./report');

const [hosts, lockKey, ttl, ...prefixes] = process.argv.slice(2);
const pauseMillis = 100;
let stopping = false;

// An acquisition that fails with a node may have succeeded, so every attempt is released.
async function release(lock) {
  for (;;) {
    try {
      return await lock.release();
    } catch (error) {
      console.error(`release: ${error}`);
      await sleep(pauseMillis);
    }
  }
}

async function writeOnce(client, key) {
  report('locked', { key });
  try {
    const response = await client.put(key).value(key);
    report('written', { key, rev: Number(response.header.revision) });
  } finally {
    report('unlocking', { key });
  }
}

async function write(prefix) {
  const client = connect(hosts);
  for (let attempt = 0; !stopping; attempt++) {
    const lock = client.lock(lockKey).ttl(Number(ttl));
    try {
      await lock.acquire();
      await writeOnce(client, prefix + attempt);
    } catch (error) {
      if (error instanceof EtcdLockFailedError) {
        report('contended');
      } else {
        console.error(`${prefix}: ${error}`);
      }
    }
    await release(lock);
    await sleep(Math.random() * pauseMillis);
  }
}

async function main() {
  process.stdin.once('data', () => (stopping = true));
  reportEvents(await connect(hosts).watch().prefix(path.dirname(prefixes[0]) + '/').create());
  await Promise.all(prefixes.map(write));
  report('stopped');
}

main();
