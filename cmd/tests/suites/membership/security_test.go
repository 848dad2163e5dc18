package membership

// asReader is the flag of a user who may only read the keys below a/.
const asReader = "--user=reader:password"

func (c *cluster) enableAuth() {
	c.ctl("user", "add", "root:"+rootPassword)
	c.ctl("role", "add", "root")
	c.ctl("user", "grant-role", "root", "root")
	c.ctl("user", "add", "reader:password")
	c.ctl("role", "add", "reader")
	c.ctl("role", "grant-permission", "reader", "read", "a/", "--prefix")
	c.ctl("user", "grant-role", "reader", "reader")
	c.ctl("auth", "enable")
	c.LogIn("root", rootPassword)
}

// checkPermissions checks that the reader may read, and neither write nor change the cluster.
func (c *cluster) checkPermissions() {
	c.T.Helper()
	c.ctl("get", "a/", asReader)
	denied := refused(c.T, "permission denied")
	denied(c.tryCtl("put", "a/", "v", asReader))
	denied(c.tryCtl("member", "remove", c.id(c.Nodes[0]), asReader))
	denied(c.Braid("store", "drain", c.Nodes[0].Name, asReader).Result())
}
