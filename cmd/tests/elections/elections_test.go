package elections

import "testing"

func TestElectionsExcludeTransfers(t *testing.T) {
	const start = `{"msg":"1 became leader at term 2","group":1}
{"msg":"1 became leader at term 2","group":2}
`
	before, after := Terms{}, Terms{}
	if err := before.add([]byte(start)); err != nil {
		t.Fatal(err)
	}
	// Group 1 has an election and two transfers. Group 2 has a transfer that fails, and then an election.
	if err := after.add([]byte(start + `{"msg":"1 became leader at term 4","group":1}
{"msg":"1 [term 5] received MsgTimeoutNow from 2 and starts an election to get leadership.","group":1}
{"msg":"1 became leader at term 6","group":1}
{"msg":"1 [term 7] received MsgTimeoutNow from 2 and starts an election to get leadership.","group":1}
{"msg":"1 became leader at term 8","group":1}
{"msg":"1 [term 2] received MsgTimeoutNow from 2 and starts an election to get leadership.","group":2}
{"msg":"1 became leader at term 6","group":2}
{"msg":"1 became leader at term 9`)); err != nil {
		t.Fatal(err)
	}
	if elections, transfers := after.Since(before); elections != 1 || transfers != 2 {
		t.Errorf("%d elections and %d transfers, want 1 and 2", elections, transfers)
	}
	if elections, _ := before.Since(Terms{}); elections != 0 {
		t.Errorf("the first leaders of new groups count as %d elections", elections)
	}
}
