package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"braid/cmd/internal/tools/cluster"
	"braid/cmd/internal/tools/freeport"
)

// withoutResult lists the commands that print no result of their own, and so have no JSON.
var withoutResult = map[string]string{
	"statefulset start":   "becomes the node, which logs",
	"statefulset shrink":  "logs",
	"statefulset rollout": "logs",
	"statefulset zone":    "writes a file",
	"bench delay-helper":  "is a subprocess of bench compare",
	"gateway":             "names etcd's command in an error",
	"grpc-proxy":          "names etcd's command in an error",
}

const smallLoad = " --clients=2 --conns=1 --count=4"

// replaceExample runs after its node has been killed.
const replaceExample = "store replace n3 --no-wait"

// examples run in order on a local cluster, and each other command needs one. A leading "+" also runs it for its
// table, and "?" allows the doctor's exit statuses. $NAME is a variable that TestCommandTree sets.
var examples = []string{
	"cluster start --base-port=$PORT --region-split-keys=m --region-replicas=3 --unsafe-no-fsync",
	"+ scheduler pause",
	"cluster add",
	"+ cluster status",
	"+ region transfer 2 n2",
	"+ pd transfer n3",
	"region move 2 n1 n4",
	"region merge 2 3",
	"+ region split x y",
	"+ region list",
	"+ region verify",
	"+ region explain a",
	"+ pd status",
	"+ pd convert multi-group",
	"+ scheduler set --region-replicas=3",
	"+ scheduler status",
	"+ operator list --all",
	"store ok-to-stop n4 --wait",
	"store wait-ready n4",
	"store drain n4",
	"+ store list",
	"cluster remove n4",
	"store remove n4",
	"+ scheduler resume",
	"+? doctor",
	"+? config check",
	"+ limit set /a/*/ --size=1GiB",
	"+ limit list",
	"limit remove /a/*/",
	"+ usage",
	"+ history --match=__braid/limits/",
	"+ roles enable",
	"+ roles list",
	"roles disable",
	"+ recover --lost= --dry-run",
	"+ standby status --endpoints=$STANDBY",
	"+ standby abort --endpoints=$STANDBY",
	"standby promote --dry-run --endpoints=$STANDBY",
	"bench put --keys=9" + smallLoad,
	"bench get --keys=9" + smallLoad,
	"bench range --keys=9" + smallLoad,
	"bench delete --keys=9" + smallLoad,
	"bench cas --keys=9" + smallLoad,
	"bench txn --keys=1000" + smallLoad,
	"bench mixed put=1 --keys=9" + smallLoad,
	"bench watch --keys=9 --watchers=1" + smallLoad,
	"bench catch-up --keys=9 --behind=5 --warm-up=0 --rate=20",
	"bench lease grant" + smallLoad,
	"bench lease keepalive" + smallLoad,
	"bench lease expiry --leases=1 --ttl=1",
	"bench kubernetes --nodes=1 --warm-up=0 --duration=100ms --write-p99=1m --watch-lag=1m",
	"bench compare --render --keep=$TESTDATA/compare.json",
	"bench scale --nodes=3 --systems=single --clients=30 --keys=1000 --settle=0 --duration=1s --no-cpu-quota --dir=.",
	"backup saved",
	"+ backup saved --verify",
	"restore saved",
	replaceExample,
	"+ cluster stop",
	"+ debug verify --data-dir=$DATA",
	"+ recover --data-dir=$DATA --dry-run",
	"recover --data-dir=$DATA --yes",
}

// leaves returns the commands without subcommands by their path, such as "region list".
func leaves(cmd *cobra.Command, into map[string]*cobra.Command) map[string]*cobra.Command {
	for _, sub := range cmd.Commands() {
		if leaves(sub, into); !sub.HasSubCommands() {
			into[strings.TrimPrefix(sub.CommandPath(), "braid ")] = sub
		}
	}
	return into
}

func runLine(line string) (status int, stdout, stderr string) {
	var out, errs strings.Builder
	status = runCommand(strings.Fields(os.ExpandEnv(line)), &out, &errs)
	return status, out.String(), errs.String()
}

func TestEveryCommandHasHelpAndAnExample(t *testing.T) {
	for path, cmd := range leaves(rootCommand(), map[string]*cobra.Command{}) {
		checkHelp(t, path, cmd)
		has := slices.ContainsFunc(examples, func(e string) bool { return strings.HasPrefix(strings.TrimLeft(e, "+? ")+" ", path+" ") })
		if has == (withoutResult[path] != "") {
			t.Errorf("%s needs either an example or a reason to have no JSON", path)
		}
		if has && (cmd.Flag("write-out") == nil || cmd.Flag("write-out").Shorthand != "o" || cmd.Flag("w") == nil) {
			t.Errorf("%s lacks -o or -w", path)
		}
	}
}

func TestCommandTree(t *testing.T) {
	if testing.Short() {
		t.Skip("runs every command on a cluster")
	}
	port, err := freeport.Range(8)
	if err != nil {
		t.Fatal(err)
	}
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	source := newRealNode(t, "http", "--unsafe-no-fsync")
	source.start()
	standby := newRealNode(t, "http", "--standby-of="+source.client, "--unsafe-no-fsync")
	standby.start()
	t.Chdir(t.TempDir())
	for name, value := range map[string]string{
		"ETCDCTL_ENDPOINTS": fmt.Sprint("127.0.0.1:", port), "ETCDCTL_COMMAND_TIMEOUT": "1m",
		"PORT": fmt.Sprint(port), "STANDBY": standby.client, "TESTDATA": here + "/testdata", "DATA": "braid-cluster/n1.braid",
	} {
		t.Setenv(name, value)
	}
	t.Cleanup(func() { runCommand([]string{"cluster", "stop"}, io.Discard, io.Discard) })

	if err := until(t.Context(), func() (bool, error) {
		status, stdout, stderr := runLine("standby status --endpoints=$STANDBY")
		if status != exitOK {
			return false, errors.New(stderr)
		}
		return strings.Contains(stdout, "following"), nil
	}); err != nil {
		t.Fatal(err)
	}

	for path, cmd := range leaves(rootCommand(), map[string]*cobra.Command{}) {
		checkUsageErrors(t, path, cmd)
	}
	for _, line := range []string{
		"cluster start --nodes=0", "backup unused --encrypt-to=x", "backup unused --verify --generate-key", "backup unused --continuous --listen-metrics=x",
		"restore s3://", "restore s3://bucket --s3-endpoint=x", "store list --command-timeout=-1s", "store list --endpoints=127.0.0.1",
	} {
		expectUsageError(t, line)
	}
	for _, example := range examples {
		line := strings.TrimLeft(example, "+? ")
		marks := strings.TrimSuffix(example, line)
		run := func(variable, flags string) string {
			t.Setenv("ETCDCTL_WRITE_OUT", variable)
			status, stdout, stderr := runLine(line + flags)
			if status != exitOK && (status < int(exitWarning) || !strings.Contains(marks, "?")) {
				t.Errorf("%s%s: status %d\n%s%s", line, flags, status, stdout, stderr)
			}
			return stdout
		}
		if example == replaceExample {
			killLocalNode(t, "n3")
		}
		stdout := run("json", "")
		checkJSON(t, line, stdout)
		if example == replaceExample {
			abandonReplacement(t, stdout)
		}
		if strings.Contains(marks, "+") {
			checkTable(t, line, run("fields", "")) // one of etcdctl's own formats
		}
		if cmd, _, _ := rootCommand().Find(strings.Fields(line)); cmd.Flag("endpoints") != nil && !strings.Contains(line, "--endpoints") &&
			!strings.Contains(line, "--data-dir") && !strings.Contains(line, "--verify") {
			expectUsageError(t, strings.Replace(line, "saved", "unused", 1)+" --endpoints=ftp://127.0.0.1:$PORT")
		}
	}
	t.Setenv("ETCDCTL_WRITE_OUT", "json")
	_, stdout, _ := runLine("backup saved --verify -o table")
	checkTable(t, "a flag against the variable", stdout)
}

// killLocalNode returns once the cluster shows the node as down.
func killLocalNode(t *testing.T, name string) {
	s, err := cluster.Load(cluster.DefaultDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Status(t.Context(), cluster.DefaultDir).Nodes {
		if n.Name != name || n.PID == 0 {
			continue
		}
		p, err := os.FindProcess(n.PID)
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	down := regexp.MustCompile(name + `\s+voter\s+false`)
	if err := until(t.Context(), func() (bool, error) {
		_, stdout, _ := runLine("store list -o table")
		return down.MatchString(stdout), nil
	}); err != nil {
		t.Fatal(err)
	}
}

// abandonReplacement removes the new member, which has no name to show in later results.
func abandonReplacement(t *testing.T, result string) {
	var r struct{ Store memberJSON }
	if err := json.Unmarshal([]byte(result), &r); err != nil {
		t.Fatal(err)
	}
	if status, _, stderr := runLine("store remove " + r.Store.Hex); status != exitOK {
		t.Fatal(stderr)
	}
}

func checkHelp(t *testing.T, path string, cmd *cobra.Command) {
	listed := regexp.MustCompile(`(?m)^  braid ` + path + `\b.*\s+` + regexp.QuoteMeta(cmd.Short) + `$`).MatchString(helpText())
	if listed == cmd.Hidden || !cmd.Hidden && cmd.Short == "" {
		t.Errorf("%s: hidden is %t, and listed in braid --help with its summary is %t", path, cmd.Hidden, listed)
	}
}

func expectUsageError(t *testing.T, line string) {
	t.Helper()
	if status, stdout, stderr := runLine(line); status != exitUsage || stdout != "" || strings.Count(stderr, "\n") != 1 {
		t.Errorf("%s: status %d, %q and %q; want status 2 and one line on stderr", line, status, stdout, stderr)
	}
}

func checkUsageErrors(t *testing.T, path string, cmd *cobra.Command) {
	expectUsageError(t, path+" --no-such-flag")
	if cmd.Hidden {
		return
	}
	if !strings.Contains(cmd.Use, "...") {
		expectUsageError(t, path+" 1 2 3 4")
	}
	var args string // valid ones, so that only the flag is wrong
	if i := slices.IndexFunc(examples, func(e string) bool { return strings.HasPrefix(strings.TrimLeft(e, "+? "), path+" ") }); i >= 0 {
		args = strings.TrimPrefix(strings.TrimLeft(examples[i], "+? "), path)
	}
	expectUsageError(t, path+args+" -o xml")
	cmd.InheritedFlags() // adds them to Flags
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		typed, want := "010", "10"
		switch kind := strings.TrimRight(f.Value.Type(), "0123456789"); kind {
		case "duration":
			typed, want = "7d", "168h0m0s"
		case "int", "uint", "size", "float":
		default:
			return
		}
		if err := f.Value.Set(typed); err != nil || f.Value.String() != want {
			t.Errorf("%s --%s=%s: got %s, %v; want %s", path, f.Name, typed, f.Value, err, want)
		}
		expectUsageError(t, path+args+" --"+f.Name+"=x")
	})
}

func checkJSON(t *testing.T, line, stdout string) {
	decoder := json.NewDecoder(strings.NewReader(stdout))
	decoder.UseNumber()
	var result map[string]any
	if err := decoder.Decode(&result); err != nil || decoder.More() {
		t.Errorf("%s does not print one JSON object: %v\n%.400s", line, err, stdout)
	} else if !strings.HasPrefix(line, "bench") { // its only large number is the seed, which is no id
		checkIDs(t, line, result)
	}
}

// checkIDs wants a hexadecimal id beside each number that a float64 cannot hold, and a name too if it is a store's.
func checkIDs(t *testing.T, line string, value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			checkIDs(t, line, item)
		}
	case map[string]any:
		for key, field := range value {
			checkIDs(t, line, field)
			ids, hex, names := []any{field}, []any{value[key+"Hex"]}, []any{value[key+"Name"]}
			if key == "id" {
				names[0] = value["name"]
			} else if list, ok := field.([]any); ok {
				ids = list
				hex, _ = value[key+"Hex"].([]any)
				names, _ = value[key+"Names"].([]any)
			}
			for i, id := range ids {
				number, _ := id.(json.Number)
				n, err := strconv.ParseUint(string(number), 10, 64)
				if err != nil || n <= 1<<53 {
					continue
				}
				named := key != "clusterID" && value["state"] != "unstarted"
				if i >= len(hex) || hex[i] != fmt.Sprintf("%x", n) || named && (i >= len(names) || names[i] == nil || names[i] == "") {
					t.Errorf("%s: %s is %d, with the hexadecimal ids %v and the names %v", line, key, n, hex, names)
				}
			}
		}
	}
}

var (
	anySize    = regexp.MustCompile(`\b\d[\d.]* ?(B|[kKMGT]i?B|bytes)\b`)
	sizeFormat = regexp.MustCompile(`^(\d{1,4} B|([1-9]\.\d|\d{2,4}) [KMGT]iB)$`)
)

// sizesOfRelease03 are the commands whose format TestTablesKeepTheirFields checks instead.
var sizesOfRelease03 = []string{"region list", "store list", "scheduler status"}

func checkTable(t *testing.T, line, stdout string) {
	if stdout == "" || json.Valid([]byte(stdout)) {
		t.Errorf("%s prints no table: %q", line, stdout)
	}
	if slices.Contains(sizesOfRelease03, line) {
		return
	}
	for _, size := range anySize.FindAllString(stdout, -1) {
		if !sizeFormat.MatchString(size) {
			t.Errorf("%s prints the size %q", line, size)
		}
	}
}
