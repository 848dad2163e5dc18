// The scripts report to the test in lines of JSON; see npmReport in npm_test.go.
const fs = require('fs');

// The write is synchronous, so the test has the line even if the script then blocks.
function report(kind, fields) {
  fs.writeSync(process.stdout.fd, JSON.stringify({ kind, ...fields }) + '\n');
}

function reportEvents(watcher) {
  watcher.on('put', kv => report('event', { key: kv.key.toString(), rev: Number(kv.mod_revision) }));
}

module.exports = { report, reportEvents };
