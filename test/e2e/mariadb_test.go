package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// mariadb is a database server with its data on a mount. Its clients connect by a socket.
type mariadb struct {
	*process
	socket string
}

func startMariaDB(t *testing.T, name, data, scratch string) *mariadb {
	t.Helper()
	db := &mariadb{socket: filepath.Join(scratch, name)}
	db.process = &process{name: name, log: filepath.Join(scratch, name+".log"), args: []string{tool(t, "mariadbd", "mariadb-server-core"), "--no-defaults", "--user=root",
		"--datadir=" + data, "--socket=" + db.socket, "--pid-file=" + db.socket + ".pid", "--skip-networking", "--skip-grant-tables", "--innodb-buffer-pool-size=64M", "--innodb-log-file-size=16M"}}
	db.begin(t)
	t.Cleanup(func() { must(t, db.stop()) })
	return db
}

func (db *mariadb) begin(t *testing.T) {
	t.Helper()
	must(t, db.start())
	must(t, eventually(time.Minute, "the database", func() error {
		if !db.alive() {
			return fmt.Errorf("mariadbd has ended: %s", lastLines(db.log, 10))
		}
		_, err := db.sql("SELECT 1")
		return err
	}))
}

// sql runs statements and returns their rows.
func (db *mariadb) sql(statements string) (string, error) {
	cmd := exec.Command("mariadb", "--no-defaults", "--socket="+db.socket, "--user=root", "--batch", "--skip-column-names", "--unbuffered")
	cmd.Stdin = strings.NewReader(statements)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, lastText(out, 300))
	}
	return string(out), err
}

func (db *mariadb) ask(t *testing.T, statements string) string {
	t.Helper()
	out, err := db.sql(statements)
	must(t, err)
	return out
}

// TestMariaDBRecoversOnAMount kills a database server under load. After its recovery each acknowledged
// transaction is there, and no transaction is there by half, also when another mount starts the server.
func TestMariaDBRecoversOnAMount(t *testing.T) {
	t.Parallel() // it mostly waits
	tool(t, "mariadb-install-db", "mariadb-server-core")
	tool(t, "mariadb", "mariadb-client-core")
	c := shared.get(t)
	a, b := c.mount(t), c.mount(t)
	scratch, err := os.MkdirTemp("", "dfs-db-") // paths of sockets have to be short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(scratch) })
	data := func(m *mount) string { return filepath.Join(m.dir, "mariadb") }
	mkdir(t, data(a))
	command(t, "/", "mariadb-install-db", "--no-defaults", "--user=root", "--skip-test-db", "--datadir="+data(a), "--innodb-log-file-size=16M")
	db := startMariaDB(t, "first", data(a), scratch)
	db.ask(t, `CREATE DATABASE bank; USE bank; CREATE TABLE account (id INT PRIMARY KEY, amount INT NOT NULL);
		CREATE TABLE transfer (client INT, n INT, text VARCHAR(2000), PRIMARY KEY (client, n));
		INSERT INTO account SELECT seq, 100 FROM seq_1_to_100;`)

	const clients = 4
	kills, wanted := 2, 40
	if *full {
		kills, wanted = 20, 500
	}
	next := make([]int, clients) // the first transfer that is not acknowledged
	for range kills {
		before := sum(next)
		done, stop := make(chan error, clients), make(chan struct{})
		progress := make(chan struct{}, 1<<20)
		for i := range clients {
			go func() { done <- transfers(db, i, &next[i], progress, stop) }()
		}
		for range wanted {
			select {
			case <-progress:
			case <-time.After(time.Minute):
				t.Fatalf("no transfer in a minute: %s", lastLines(db.log, 10))
			}
		}
		db.kill()
		close(stop)
		for range clients {
			must(t, <-done)
		}
		db.begin(t)
		if now := sum(next); now < before+wanted {
			t.Fatalf("%d transfers were acknowledged, want %d", now-before, wanted)
		}
		checkTransfers(t, db, next)
	}
	must(t, db.stop())
	db = startMariaDB(t, "second", data(b), scratch)
	checkTransfers(t, db, next)
	t.Logf("%d transfers, %d kills", sum(next), kills)
}

func sum(all []int) (n int) {
	for _, x := range all {
		n += x
	}
	return n
}

// transfers moves amounts, each in a transaction, until the server dies.
func transfers(db *mariadb, client int, next *int, progress chan<- struct{}, stop <-chan struct{}) error {
	cmd := exec.Command("mariadb", "--no-defaults", "--socket="+db.socket, "--user=root", "--batch", "--skip-column-names", "--unbuffered", "bank")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := onStarter(cmd.Start); err != nil {
		return err
	}
	for {
		n := *next
		from, to := 1+(n*7+client)%100, 1+(n*13+client*3+50)%100
		_, err := fmt.Fprintf(in, `START TRANSACTION; UPDATE account SET amount=amount-1 WHERE id=%d; UPDATE account SET amount=amount+1 WHERE id=%d;
			INSERT INTO transfer VALUES (%d, %d, REPEAT('x', %d)) ON DUPLICATE KEY UPDATE text=text; COMMIT; SELECT %d;`+"\n", min(from, to), max(from, to), client, n, n*37%2000, n)
		if err == nil {
			var got int
			if _, err = fmt.Fscanln(out, &got); err == nil && got != n {
				err = fmt.Errorf("transfer %d was acknowledged as %d", n, got)
			}
		}
		if err == nil {
			*next = n + 1
			progress <- struct{}{}
			continue
		}
		in.Close()
		werr := cmd.Wait()
		select {
		case <-stop:
			return nil // the server was killed
		case <-time.After(time.Minute):
			return errors.Join(err, werr)
		}
	}
}

// checkTransfers requires each acknowledged transfer, and no amount that was taken and not given.
func checkTransfers(t *testing.T, db *mariadb, next []int) {
	t.Helper()
	if got := db.ask(t, "SELECT SUM(amount) FROM bank.account"); got != "10000\n" {
		t.Errorf("the amounts are %q together, want 10000", got)
	}
	for client, n := range next {
		if got := db.ask(t, fmt.Sprintf("SELECT COUNT(*) FROM bank.transfer WHERE client=%d AND n<%d AND LENGTH(text)=n*37%%2000", client, n)); got != fmt.Sprintln(n) {
			t.Errorf("client %d: %q transfers are there, %d were acknowledged", client, got, n)
		}
	}
	if got := db.ask(t, "CHECK TABLE bank.account, bank.transfer EXTENDED"); strings.Count(got, "\tOK\n") != 2 {
		t.Errorf("CHECK TABLE: %s", got)
	}
}
