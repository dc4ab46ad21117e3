package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"synod.dev/sdk/go/synod"
)

// podAllocator has the settings that the operator gives to the allocator of a member.
var podAllocator = []string{"MALLOC_ARENA_MAX=1", "GLIBC_TUNABLES=glibc.malloc.tcache_count=64"}

var versionNumber = regexp.MustCompile(`\d+\.\d+[\w.-]*`)

func (c *cluster) readVersion(program string) error {
	printed, err := output(program, "--version")
	c.version = versionNumber.FindString(printed)
	return err
}

func (c *cluster) socket(node int) string { return c.dataDir(node) + ".sock" }

func (c *cluster) administer(node int, words ...string) error {
	return execute(slices.Concat([]string{c.options.synod, "admin"}, words, []string{"--data-dir", c.dataDir(node)})...)
}

func (c *cluster) startSynod() error {
	ports := allocatePorts()
	initialize := []string{"initialize", "--cluster-id=7e0c5a52-93b1-4d0f-8a46-0b1c2d3e4f50"}
	for node, port := range ports {
		name := fmt.Sprint("member-", node)
		words := []string{c.options.synod, "run", "--name", name, "--data-dir", c.dataDir(node), "--socket", c.socket(node),
			"--insecure", "--peer-listen", localAddress(port), "--advertise", c.profile.fromOtherNode(port)}
		for _, peer := range ports {
			if peer != port {
				words = append(words, "--peer", c.profile.fromOtherNode(peer))
			}
		}
		if err := c.addServer(server{words: words, environment: podAllocator}); err != nil {
			return err
		}
		status, err := memberStatus(c.socket(node))
		if err := errors.Join(err, c.addPod("-system=synod", "-server", c.socket(node))); err != nil {
			return err
		}
		initialize = append(initialize, fmt.Sprintf("--member=%016x=%s", status.Member, name))
	}
	for node := range nodes {
		if err := c.administer(node, initialize...); err != nil {
			return err
		}
	}
	return c.readVersion(c.options.synod)
}

func memberStatus(socket string) (status synod.Status, err error) {
	client, err := synod.NewClient(synod.WithSocket(socket))
	if err != nil {
		return status, err
	}
	defer client.Close()
	err = retry(func() (err error) {
		status, err = client.Status(context.Background())
		return err
	})
	return status, err
}

// startEtcd uses the defaults, which sync every write.
func (c *cluster) startEtcd() error {
	program, clientPorts, peerPorts := c.program("server"), allocatePorts(), allocatePorts()
	var members []string
	for node, port := range peerPorts {
		members = append(members, fmt.Sprintf("node-%d=http://%s", node, c.profile.fromOtherNode(port)))
	}
	for node := range nodes {
		clientURL := "http://" + localAddress(clientPorts[node])
		words := []string{program, "--name", fmt.Sprint("node-", node), "--data-dir", c.dataDir(node), "--log-level=warn",
			"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
			"--listen-peer-urls", "http://" + localAddress(peerPorts[node]),
			"--initial-advertise-peer-urls", "http://" + c.profile.fromOtherNode(peerPorts[node]),
			"--initial-cluster", strings.Join(members, ",")}
		if err := errors.Join(c.addServer(server{words: words}), c.addPod("-system=etcd", "-server", clientURL)); err != nil {
			return err
		}
	}
	return c.readVersion(program)
}

// natsConfiguration syncs each message, as the other systems do. By default NATS syncs every two minutes.
const natsConfiguration = `server_name: node-%d
listen: %q
jetstream { store_dir: %q, sync_interval: always }
cluster { name: bench, listen: %q, advertise: %q, routes: [%s] }
`

func (c *cluster) startNats() error {
	program, clientPorts, routePorts := c.program("nats-server"), allocatePorts(), allocatePorts()
	var routes []string
	for _, port := range routePorts {
		routes = append(routes, "nats://"+c.profile.fromOtherNode(port))
	}
	for node := range nodes {
		address, path := localAddress(clientPorts[node]), c.dataDir(node)+".conf"
		configuration := fmt.Appendf(nil, natsConfiguration, node, address, c.dataDir(node),
			localAddress(routePorts[node]), c.profile.fromOtherNode(routePorts[node]), strings.Join(routes, ", "))
		if err := os.WriteFile(path, configuration, 0o644); err != nil {
			return err
		}
		serverErr := c.addServer(server{words: []string{program, "--config", path}})
		if err := errors.Join(serverErr, c.addPod("-system=nats", "-server", address)); err != nil {
			return err
		}
	}
	return c.readVersion(program)
}

// startRaft starts no servers, because the library runs inside the application. The delay of syncs does not reach it.
func (c *cluster) startRaft() error {
	var addresses []string
	for _, port := range allocatePorts() {
		addresses = append(addresses, localAddress(port))
	}
	for node, address := range addresses {
		if err := os.Mkdir(c.dataDir(node), 0o755); err != nil {
			return err
		}
		if err := c.addPod("-system=raft", "-server", address, "-peers", strings.Join(addresses, ","), "-dir", c.dataDir(node)); err != nil {
			return err
		}
	}
	modules, err := output("go", "version", "-m", c.program("pod"))
	_, afterName, _ := strings.Cut(modules, "github.com/hashicorp/raft\t")
	c.version = versionNumber.FindString(afterName)
	return err
}

// postgresSettings keep checkpoints, with their full-page writes, out of the run. A commit waits for one of the two standbys,
// which makes a majority of three copies.
var postgresSettings = []string{
	"synchronous_standby_names=ANY 1 (*)", "hot_standby=off", "max_connections=400", "dynamic_shared_memory_type=mmap",
	"max_wal_size=16GB", "wal_keep_size=2GB", "checkpoint_timeout=1h", "random_page_cost=1.1",
	"plan_cache_mode=force_generic_plan", "jit=off",
}

// postgresSchema is the cheapest event store: it has one index, and no lock that makes positions visible in order. The table
// log takes the appends that know no version, and can be read by position and by stream.
const postgresSchema = `
CREATE TABLE events (
	position bigserial,
	time     timestamptz NOT NULL DEFAULT now(),
	version  bigint,
	stream   text COLLATE "C",
	type     text NOT NULL,
	payload  bytea NOT NULL,
	PRIMARY KEY (stream, version)
);
CREATE TABLE log (
	position bigserial PRIMARY KEY,
	stream   text COLLATE "C" NOT NULL,
	type     text NOT NULL,
	payload  bytea NOT NULL
);
CREATE INDEX ON log (stream)`

// postgresCommand runs a program as the user of Debian's package, because the servers refuse to run as root.
func (c *cluster) postgresCommand(program string, arguments ...string) []string {
	return append([]string{"setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "env", "--chdir=/",
		filepath.Join(c.options.postgres, program)}, arguments...)
}

// startPostgres puts the primary on the first node. The applications of the other nodes reach it over the network.
func (c *cluster) startPostgres() error {
	ports := allocatePorts()
	if err := execute("chown", "postgres:", c.dir); err != nil {
		return err
	}
	primary := "postgres://postgres@" + c.profile.fromOtherNode(ports[0])
	for node, port := range ports {
		if err := c.createPostgresData(node, primary); err != nil {
			return err
		}
		words := c.postgresCommand("postgres", "-D", c.dataDir(node), "-h", localHost, "-p", strconv.Itoa(port), "-k", "")
		for _, setting := range postgresSettings {
			words = append(words, "-c", setting)
		}
		address := c.profile.fromOtherNode(ports[0])
		if node == 0 {
			address = localAddress(port)
		}
		// At SIGQUIT the server ends all of its processes at once.
		serverErr := c.addServer(server{words: words, stopSignal: syscall.SIGQUIT})
		if err := errors.Join(serverErr, c.addPod("-system=postgres", "-server", address)); err != nil {
			return err
		}
	}
	schemaErr := execute(c.postgresCommand("psql", "--no-psqlrc", "--command", postgresSchema, primary)...)
	return errors.Join(schemaErr, c.readVersion(filepath.Join(c.options.postgres, "postgres")))
}

func (c *cluster) createPostgresData(node int, primary string) error {
	dir := c.dataDir(node)
	if node > 0 {
		return retry(func() error {
			return execute(c.postgresCommand("pg_basebackup", "-D", dir, "--write-recovery-conf", "--checkpoint=fast", "-d", primary)...)
		})
	}
	if err := execute(c.postgresCommand("initdb", "-D", dir, "-U", "postgres", "--no-sync")...); err != nil {
		return err
	}
	// Only the benchmark's own processes are in this network.
	return os.WriteFile(filepath.Join(dir, "pg_hba.conf"), []byte("host all all all trust\nhost replication all all trust\n"), 0o600)
}
