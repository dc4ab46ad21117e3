package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"synod.dev/sdk/go/synod"
)

// startSynod starts three members with their default settings.
func (c *cluster) startSynod(ctx context.Context, program string) (err error) {
	var listen, advertised [3]string
	for number := range listen {
		listen[number] = freeAddress()
		if advertised[number], err = c.route(listen[number]); err != nil {
			return err
		}
	}
	initialize := []string{"admin", "initialize", "--cluster-id=5b0c1d0e-7a51-4c58-9d2b-3f6e8a4c7b10"}
	for number := range listen {
		name, socket := fmt.Sprint("member-", number), c.path("%d.sock", number)
		c.endpoints = append(c.endpoints, freeAddress())
		command := exec.Command(program, "run", "--name", name, "--data-dir", c.path("%d", number), "--socket", socket, "--log=warn",
			"--client-listen", c.endpoints[number], "--peer-listen", listen[number], "--advertise", advertised[number],
			"--peer", advertised[(number+1)%3], "--peer", advertised[(number+2)%3])
		// As in a pod.
		command.Env = []string{"MALLOC_ARENA_MAX=1", "GLIBC_TUNABLES=glibc.malloc.tcache_count=64"}
		if err := c.startServer(command); err != nil {
			return err
		}
		client, err := synod.NewClient(synod.WithSocket(socket))
		if err != nil {
			return err
		}
		status, err := client.Status(ctx)
		if err := errors.Join(err, client.Close()); err != nil {
			return err
		}
		initialize = append(initialize, fmt.Sprintf("--member=%016x=%s", status.Member, name))
	}
	for number := range listen {
		if _, err := output(exec.CommandContext(ctx, program, append(initialize, "--data-dir", c.path("%d", number))...)); err != nil {
			return err
		}
	}
	return nil
}

// postgresSettings keep all data in memory, and checkpoints with their full-page writes out of the run. The timeouts are
// off because the servers are suspended between their turns.
const postgresSettings = `
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
synchronous_standby_names = '*'
synchronous_commit = on
hot_standby = off
max_connections = 300
shared_buffers = 2GB
dynamic_shared_memory_type = mmap
wal_buffers = 64MB
max_wal_size = 16GB
checkpoint_timeout = 1h
random_page_cost = 1.1
plan_cache_mode = force_generic_plan
jit = off
wal_sender_timeout = 0
wal_receiver_timeout = 0
`

// postgresUser returns who runs the servers, which refuse to run as root; nil for the current user.
func (c *cluster) postgresUser() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	nobody, err := user.Lookup("nobody")
	if err != nil {
		return nil, err
	}
	uid, gid := sumFields(nobody.Uid, 0), sumFields(nobody.Gid, 0)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, os.Chown(c.dir, uid, gid)
}

// startPostgres starts a primary and a synchronous standby.
func (c *cluster) startPostgres(ctx context.Context) error {
	credential, err := c.postgresUser()
	if err != nil {
		return err
	}
	program := func(name string, arguments ...string) *exec.Cmd {
		command := exec.Command(filepath.Join(*postgresDir, name), arguments...)
		command.Dir, command.SysProcAttr = c.dir, &syscall.SysProcAttr{Credential: credential}
		return command
	}
	version, err := output(program("postgres", "--version"))
	if err != nil {
		return fmt.Errorf("install PostgreSQL, or name its programs with -postgres: %w", err)
	}
	version, _, _ = strings.Cut(lineAfter(version, ") "), " ")
	c.version, c.endpoints = "PostgreSQL "+version, []string{freeAddress()}
	if _, err := output(program("initdb", "-D", "primary", "-U", "postgres", "-A", "trust", "--no-sync", "--no-locale")); err != nil {
		return err
	}
	if err := os.WriteFile(c.path("primary/postgresql.auto.conf"), []byte(postgresSettings), 0o600); err != nil {
		return err
	}
	if err := c.startServer(program("postgres", "-D", "primary", "-p", lineAfter(c.endpoints[0], ":"))); err != nil {
		return err
	}
	primary, err := c.route(c.endpoints[0])
	if err != nil {
		return err
	}
	if err := poll(ctx, func() error {
		_, err := output(program("pg_basebackup", "-D", "standby", "-R", "-N", "-c", "fast", "-d", "postgres://postgres@"+primary))
		return err
	}); err != nil {
		return err
	}
	return c.startServer(program("postgres", "-D", "standby", "-p", lineAfter(freeAddress(), ":")))
}

// kafkaSettings has timeouts of an hour because the brokers are suspended between their turns.
const kafkaSettings = `
process.roles=%s
node.id=%d
controller.quorum.voters=0@%s
listeners=%s
advertised.listeners=CLIENT://%s,REPLICATION://%s
log.dirs=%s
listener.security.protocol.map=CLIENT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=REPLICATION
controller.listener.names=CONTROLLER
min.insync.replicas=2
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1
broker.session.timeout.ms=3600000
replica.lag.time.max.ms=3600000
replica.socket.timeout.ms=3600000
request.timeout.ms=3600000
controller.quorum.fetch.timeout.ms=3600000
controller.quorum.request.timeout.ms=3600000
`

// jvmOptions are those of Kafka's start script, with the heap's page faults moved to the start, and compiler
// threads that stay, so that their CPU time can be read.
const jvmOptions = "-Xms1g -Xmx1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 " +
	"-XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 -XX:+AlwaysPreTouch -XX:-UsePerfData -XX:-UseDynamicNumberOfCompilerThreads"

func java(arguments ...string) *exec.Cmd {
	program := "java"
	if home := os.Getenv("JAVA_HOME"); home != "" {
		program = filepath.Join(home, "bin", program)
	}
	common := []string{"-cp", filepath.Join(*kafkaDir, "*"), "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"}
	return exec.Command(program, append(common, arguments...)...)
}

// startKafka starts three brokers. The first is also the controller, which takes no part in an append.
func (c *cluster) startKafka(context.Context) error {
	jars, _ := filepath.Glob(filepath.Join(*kafkaDir, "kafka-clients-*.jar"))
	jvm, err := output(java("--version"))
	if err != nil || len(jars) == 0 {
		return errors.Join(errors.New("install Java 17 or newer, and name Kafka's jars with -kafka"), err)
	}
	version := strings.TrimSuffix(lineAfter(filepath.Base(jars[0]), "clients-"), ".jar")
	c.version = fmt.Sprintf("Kafka %s on Java %s", version, strings.Fields(jvm)[1])
	controller := freeAddress()
	var formatting errgroup.Group
	for number := range 3 {
		client, replication := freeAddress(), freeAddress()
		c.endpoints = append(c.endpoints, client)
		roles, listeners := "broker", "CLIENT://"+client+",REPLICATION://"+replication
		if number == 0 {
			roles, listeners = "broker,controller", listeners+",CONTROLLER://"+controller
		}
		advertised, err := c.route(replication)
		settings := fmt.Appendf(nil, kafkaSettings, roles, number, controller, listeners, client, advertised, c.path("%d", number))
		file := c.path("%d.properties", number)
		if err := errors.Join(err, os.WriteFile(file, settings, 0o644)); err != nil {
			return err
		}
		formatting.Go(func() error {
			_, err := output(java("-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool", "format", "-t", "c3lub2QtYmVuY2gtcGVlcg", "-c", file))
			return err
		})
	}
	err = formatting.Wait()
	for number := 0; number < 3 && err == nil; number++ {
		err = c.startServer(java(append(strings.Fields(jvmOptions), "kafka.Kafka", c.path("%d.properties", number))...))
	}
	return err
}
