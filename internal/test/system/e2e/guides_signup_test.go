package e2e_test

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/cloudtest"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// signUpBlocks returns the code blocks of a language in the guide's section about notify_json.
func signUpBlocks(t *testing.T, language string) (blocks []string) {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/guides/run-service.md")
	require.NoError(t, err)

	_, section, found := strings.Cut(string(page), "\n## Sign a user up in your transaction\n")
	require.True(t, found)
	section, _, _ = strings.Cut(section, "\n## ")

	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

// nodeScript returns a function that runs a script, which can import the npm package pg.
func nodeScript(t *testing.T, source, databaseURL string) func(args ...string) (string, error) {
	t.Helper()
	modules := os.Getenv("NOTIFYQ_TEST_NODE_MODULES")
	if modules == "" {
		t.Skip("NOTIFYQ_TEST_NODE_MODULES does not name a directory with the npm package pg")
	}

	dir := t.TempDir()
	require.NoError(t, os.Symlink(modules, filepath.Join(dir, "node_modules")))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "main.mjs"), []byte(source), 0o600))

	return func(args ...string) (string, error) {
		node := exec.CommandContext(t.Context(), "node", append([]string{"main.mjs"}, args...)...)
		node.Dir = dir
		node.Env = []string{"SHOP_DATABASE_URL=" + databaseURL}
		out, err := node.CombinedOutput()
		return string(out), err
	}
}

// deployForSignUps follows the guide to its deployment with users, which runs until the test ends.
func deployForSignUps(t *testing.T, databaseURL, smtpURL string) {
	t.Helper()
	home := t.TempDir()
	ports := unusedPorts(t)
	require.NoError(t, os.MkdirAll(filepath.Join(home, "go", "bin"), 0o700))

	const stop = "kill $(jobs -p); wait\n"
	const await = "curl -sf --retry 60 --retry-delay 1 --retry-connrefused http://127.0.0.1:3000/readyz\n"
	commands := strings.NewReplacer(
		"postgres://notifyq:password@db.example.com/notifyq", "'"+databaseURL+"'",
		"smtp://user:password@mail.example.com:587", smtpURL,
		"0.0.0.0", "127.0.0.1",
		":3000", ":"+ports[0],
		"3001", ports[1],
	).Replace(serviceBlock(t, "sh") + await + stop + signUpBlocks(t, "sh")[0] + await)

	var log output
	shell := exec.Command("bash", "-c", guideShell+commands+"echo deployed.\nread -r || true") //nolint:noctx // it ends with its input
	shell.Env = append(cloudtest.Environ(), "HOME="+home, "PATH="+home+"/go/bin:/usr/bin:/bin", "BUILT="+binaries.Dir(t), "PORT="+ports[0],
		"GORACE=atexit_sleep_ms=0")
	shell.Dir = home
	shell.Stdout = &log
	shell.Stderr = &log

	input, err := shell.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, shell.Start())
	t.Cleanup(func() {
		_ = input.Close()
		_ = shell.Wait()
		if t.Failed() {
			t.Log(log.String())
		}
	})

	until(t, "the deployment is ready", func() bool { return strings.Contains(log.String(), "deployed.\n") })
}

func TestSystemSignUpGuideChecksTheRequestsData(t *testing.T) {
	begin(t)
	blocks := signUpBlocks(t, "sh")
	require.Len(t, blocks, 5)
	install, _, _ := strings.Cut(blocks[0], "\n\n")

	check := func(commands string) (string, error) {
		home := t.TempDir()
		require.NoError(t, os.MkdirAll(filepath.Join(home, "go", "bin"), 0o700))

		shell := exec.CommandContext(t.Context(), "bash", "-c", guideShell+"trap - EXIT\n"+install+"\n"+commands)
		shell.Env = append(cloudtest.Environ(), "HOME="+home, "PATH="+home+"/go/bin:/usr/bin:/bin", "BUILT="+binaries.Dir(t),
			"GORACE=atexit_sleep_ms=0")
		shell.Dir = home
		out, err := shell.CombinedOutput()
		return string(out), err
	}

	out, err := check(blocks[1])
	require.NoError(t, err, out)
	require.Contains(t, out, "has 0 errors")

	out, err = check(strings.Replace(blocks[1], `"url"`, `"link"`, 1))
	require.Error(t, err, out)
	require.Regexp(t, `ERROR +welcome/email.tmpl.*url`, out)
}

func TestSystemSignUpGuideWorksAsWritten(t *testing.T) {
	begin(t)
	for _, tool := range []string{"bash", "curl", "openssl"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(tool + " is needed")
		}
	}

	databaseURL := dbtest.NewDatabase(t)
	db, err := pgx.Connect(t.Context(), databaseURL)
	require.NoError(t, err)
	defer db.Close(t.Context())

	role := "shop_" + strings.ToLower(rand.Text())
	run := func(sql string) {
		_, err := db.Exec(t.Context(), strings.ReplaceAll(sql, " shop;", " "+role+";"))
		require.NoError(t, err, sql)
	}
	count := func(query string) (n int) {
		require.NoError(t, db.QueryRow(t.Context(), "select count(*) from ("+strings.TrimSuffix(query, ";\n")+") q").Scan(&n))
		return n
	}

	cfg := db.Config()
	shopURL := fmt.Sprintf("postgres://%s:secret@localhost:%d/%s?host=%s", role, cfg.Port, cfg.Database, url.QueryEscape(cfg.Host))
	signUp := nodeScript(t, signUpBlocks(t, "js")[0], shopURL)

	var mail output
	server := newMailbox(t, func(string) string { return "" }, func(message []byte) { _, _ = mail.Write(message) })
	deployForSignUps(t, databaseURL, strings.TrimPrefix(server[2], "SMTP_URL="))
	awaitWelcome := func(name string) {
		until(t, name+" is welcomed", func() bool { return strings.Contains(mail.String(), "Welcome, "+name+"!") })
	}

	blocks := signUpBlocks(t, "sql")
	require.Len(t, blocks, 2)
	grants := blocks[0]
	trigger := blocks[1]

	run(`create role ` + role + ` login password 'secret';
		create table public.accounts (id int generated always as identity, name text, email text);
		grant select, insert on public.accounts to shop;` + grants)

	out, err := signUp("Ann", "ann@example.com")
	require.NoError(t, err, out)
	awaitWelcome("Ann")

	out, err = signUp("Be\all", "bell@example.com")
	require.Error(t, err)
	require.Contains(t, out, "error: newUsers[0].name")
	require.Equal(t, 1, count("select from public.accounts"), "the rejected sign-up is rolled back")

	run("set search_path = public;" + trigger)
	const insert = "set local role shop; insert into public.accounts (name, email) values "
	for _, revoke := range revocations(grants) {
		if strings.Contains(revoke, "(definition)") { // without it, a request is stored, but without its category's priority
			continue
		}

		sql := strings.ReplaceAll(revoke+insert+"('Eve', 'eve@example.com')", " shop;", " "+role+";")
		_, err := db.Exec(t.Context(), sql) // the failure also undoes the revocation
		require.Equal(t, "42501", store.Code(err), revoke)
	}

	run(insert + "('Bob', 'bob@example.com'), ('Max', 'max.example.com')")
	awaitWelcome("Bob")
	until(t, "the invalid address is refused", func() bool {
		return count("select from notifyq.notice_requests where outcome = 'refused'") == 1
	})
}

// revocations returns a statement for each privilege and column in grants.
func revocations(grants string) (all []string) {
	for _, grant := range regexp.MustCompile(`grant (\w+)(?: \((.+)\))? on (.+) to shop;`).FindAllStringSubmatch(grants, -1) {
		for column := range strings.SplitSeq(grant[2], ", ") {
			privilege := grant[1]
			if column != "" {
				privilege += " (" + column + ")"
			}
			all = append(all, "revoke "+privilege+" on "+grant[3]+" from shop;")
		}
	}
	return all
}
