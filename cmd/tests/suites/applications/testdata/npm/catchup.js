// catchup.js HOSTS PREFIX REVISION watches from a revision. After the first response it blocks until it reads a line.
const fs = require('fs');
const { connect } = require('./connect');
const { report, reportEvents } = require('./report');

const [hosts, prefix, revision] = process.argv.slice(2);
const client = connect(hosts);
const watcher = client.watch().prefix(prefix).startRevision(revision).watcher();
reportEvents(watcher);
watcher.on('connected', () => report('connected'));
watcher.once('data', response => {
  report('blocked', { member: response.header.member_id });
  fs.readSync(0, Buffer.alloc(1));
});
