// probe.js SETTINGS is the probe of npm's etcd3; see runScript in programs_test.go.
const fs = require('node:fs');
const { Etcd3 } = require('etcd3');

const settings = JSON.parse(process.argv[2]);
const auth = settings.User ? { username: settings.User, password: settings.Password } : undefined;
const client = new Etcd3({ hosts: settings.Endpoint, auth });

function report(kind, subject = '', text = '') {
  fs.writeSync(process.stdout.fd, JSON.stringify({ kind, subject, text: String(text) }) + '\n');
}

for (const key of settings.Keys) {
  client.watch().key(key).startRevision(settings.Start).watcher()
    .on('put', kv => report('delivered', key, kv.value))
    .on('disconnected', error => report('retrying', key, error))
    .on('error', error => report('ended', key, error));
}

// The library renews only the leases that it has granted.
client.lease(settings.TTL)
  .on('keepaliveSucceeded', () => report('renewed', 'lease'))
  .on('keepaliveFailed', error => report('retrying', 'lease', error))
  .on('lost', error => report('ended', 'lease', error));

process.stdin.on('data', () => {
  client.put(settings.WriteKey).value('').then(() => report('written'), error => report('refused', '', error));
});
