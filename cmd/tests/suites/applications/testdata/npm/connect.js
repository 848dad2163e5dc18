// CREDENTIALS is testcluster.Credentials as JSON.
const fs = require('fs');
const { Etcd3 } = require('etcd3');

function connect(hosts) {
  const { CertFile, KeyFile, User, Password } = JSON.parse(process.env.CREDENTIALS);
  const options = { hosts: hosts.split(',') };
  if (CertFile) {
    const cert = fs.readFileSync(CertFile);
    options.credentials = { rootCertificate: cert, certChain: cert, privateKey: fs.readFileSync(KeyFile) };
  }
  if (User) {
    options.auth = { username: User, password: Password };
  }
  return new Etcd3(options);
}

module.exports = { connect };
