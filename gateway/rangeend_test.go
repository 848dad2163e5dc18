package gateway_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// JSON decodes "range_end": "" to an empty slice that is not nil. It names one key, as an absent range_end does.
func TestEmptyRangeEndIsOneKey(t *testing.T) {
	f := start(t, nil, "m")
	var token string
	expect := func(path, request, want string) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+f.addr+"/v3/"+path, strings.NewReader(request))
		if err != nil {
			t.Fatal(err)
		}
		if token != "" {
			req.Header.Set("Authorization", token)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.ReplaceAll(string(body), " ", ""), want) {
			t.Fatalf("%s %s: got %s, want %s in it", path, request, body, want)
		}
	}
	const ok = `"header"`
	const a, b, z = `"key":"YQ=="`, `"key":"Yg=="`, `"key":"eg=="`
	const onlyA = a + `,"range_end":""`
	useOnlyA := func() {
		t.Helper()
		expect("kv/put", `{`+a+`,"value":"MQ=="}`, ok)
		expect("kv/range", `{`+onlyA+`}`, `"count":"1"`)
		expect("kv/txn", `{"compare":[{`+onlyA+`,"target":"VALUE","value":"MQ=="}]}`, `"succeeded":true`)
		expect("kv/txn", `{"success":[{"request_range":{`+onlyA+`}}]}`, `"count":"1"`)
		expect("kv/txn", `{"success":[{"request_delete_range":{`+onlyA+`}}]}`, `"deleted":"1"`)
		expect("kv/put", `{`+a+`}`, ok)
		expect("kv/deleterange", `{`+onlyA+`}`, `"deleted":"1"`)
	}
	expect("kv/put", `{`+b+`}`, ok)
	expect("kv/put", `{`+z+`}`, ok)
	useOnlyA()
	// A put of a later key does not overlap the deletion.
	expect("kv/txn", `{"success":[{"request_delete_range":{`+onlyA+`}},{"request_put":{`+b+`}}]}`, `"succeeded":true`)
	expect("kv/range", `{`+a+`,"range_end":"AA=="}`, `"count":"2"`)

	expect("auth/role/add", `{"name":"r"}`, ok)
	expect("auth/role/grant", `{"name":"r","perm":{"permType":"READWRITE",`+onlyA+`}}`, ok)
	for user, role := range map[string]string{"root": "root", "u": "r"} {
		expect("auth/user/add", `{"name":"`+user+`","password":"pw"}`, ok)
		expect("auth/user/grant", `{"user":"`+user+`","role":"`+role+`"}`, ok)
	}
	expect("auth/enable", `{}`, ok)
	login, err := pb.NewAuthClient(f.conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "u", Password: "pw"})
	if err != nil {
		t.Fatal(err)
	}
	token = login.Token
	useOnlyA()
	expect("kv/range", `{`+b+`,"range_end":""}`, "permissiondenied")
	expect("kv/deleterange", `{`+z+`,"range_end":""}`, "permissiondenied")
}
