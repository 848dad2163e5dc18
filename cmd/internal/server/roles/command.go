package roles

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"google.golang.org/grpc"

	"braid/cmd/internal/server/roles/rolespb"
)

// Help describes the roles for braid roles --help.
const Help = `Three roles may do a part of what root may, once root has enabled them. Grant them with etcdctl user grant-role.

  braid-monitor  the doctor, the status page, ok-to-stop and all listings; sees key names, but no values
  braid-backup   backups and snapshots; can read all data and password hashes
  braid-join     --join; a node that has joined can read and change everything

A user who may read a prefix needs no role for braid usage PREFIX and braid limit list PREFIX.`

// Command is a subcommand of braid roles.
type Command struct {
	Name, Summary string
	call          func(rolespb.RolesClient, context.Context, *rolespb.Request, ...grpc.CallOption) (*rolespb.Response, error)
}

// Commands are all subcommands.
var Commands = []Command{
	{"list", "list the built-in roles and their holders", rolespb.RolesClient.List},
	{"enable", "create the built-in roles, give their holders their rights, and list them", rolespb.RolesClient.Enable},
	{"disable", "take the rights of the built-in roles away, and keep their grants", rolespb.RolesClient.Disable},
}

// Listing is the result of each command.
type Listing struct {
	Roles []Role `json:"roles"`
}

// Role is rolespb.Role with names as text.
type Role struct {
	Name    string   `json:"name"`
	Enabled bool     `json:"enabled"`
	Holders []string `json:"holders"`
	Pending []string `json:"pending"`
}

// Run runs the command.
func (c Command) Run(ctx context.Context, conn *grpc.ClientConn) (l Listing, err error) {
	resp, err := c.call(rolespb.NewRolesClient(conn), ctx, &rolespb.Request{})
	for _, r := range resp.GetRoles() {
		l.Roles = append(l.Roles, Role{r.Name, r.Enabled, asText(r.Holders), asText(r.Pending)})
	}
	return l, err
}

func asText(names [][]byte) []string {
	list := []string{}
	for _, name := range names {
		list = append(list, string(name))
	}
	return list
}

// Heading names the columns of Rows.
const Heading = "ROLE ENABLED HOLDERS PENDING"

// Rows returns one row for each role.
func (l Listing) Rows() (rows [][]string) {
	for _, r := range l.Roles {
		rows = append(rows, []string{r.Name, strconv.FormatBool(r.Enabled), quoteAll(r.Holders), quoteAll(r.Pending)})
	}
	return rows
}

func quoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return cmp.Or(strings.Join(quoted, ","), "-")
}
