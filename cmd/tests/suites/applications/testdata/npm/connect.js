// CREDENTIALS is testcluster.Credentials as JSON.
const fs = require('fs');
const { Etcd3 } = require('etcd3');

function connect(hosts) {
  const { CertFile, KeyFile, User, Password } = JSON.parse(process.env.CREDENTIALS);
  const options = { hosts: hosts.split(',') };
  if (CertFile) {
    const cert = fs.readFileSync(CertFile);
    options.credentials = { rootCertificate: cert, certChain: cert, privateKey: fs.readFileSync(KeyFile) };
    // grpc-js would send the IP address as the TLS server name, which Node.js refuses.
    options.hosts = options.hosts.map(url => url.replace('127.0.0.1', 'localhost'));
  }
  if (User) {
    options.auth = { username: User, password: Password };
  }
  return new Etcd3(options);
}

module.exports = { connect };
