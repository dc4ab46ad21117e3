// Package readme runs the programs of README.md.
package readme

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"synod.dev/sdk/go/synodtest"
)

// imports are the packages that a part of a program may use without saying so.
var imports = map[string]string{
	"context": "context", "errors": "errors", "fmt": "fmt", "log": "log", "time": "time", "testing": "testing",
	"synod": "synod.dev/sdk/go/synod", "machine": "synod.dev/sdk/go/machine", "kv": "synod.dev/sdk/go/examples/kv",
	"synodtest": "synod.dev/sdk/go/synodtest",
}

const frame = `
func main() {
	client, err := synod.NewClient()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if err := run(context.Background(), client); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, client *synod.Client) error {
%s}
`

// whole makes a file of a part of a program.
func whole(code string) string {
	if strings.HasPrefix(code, "package ") {
		return code
	}
	if !strings.HasPrefix(code, "func ") {
		code = fmt.Sprintf(frame, code)
	}
	head := "package main\n\nimport (\n"
	for name, path := range imports {
		if regexp.MustCompile(`\b` + name + `\.[A-Z]`).MatchString(code) {
			head += fmt.Sprintf("\t%q\n", path)
		}
	}
	return head + ")\n" + code
}

func TestPrograms(t *testing.T) {
	text, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	// The only member leads, as one of the programs waits for.
	cluster := synodtest.Start(t, 1)
	cluster.Leader()
	t.Setenv("SYNOD_SOCKET", cluster.Sockets[0])
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```(?:\n\n```text\n(.*?)```)?").FindAllStringSubmatch(string(text), -1)
	if len(blocks) < 5 {
		t.Fatalf("README.md has %d programs", len(blocks))
	}
	for number, block := range blocks {
		t.Run(fmt.Sprint(number+1), func(t *testing.T) {
			code := whole(block[1])
			file, arguments := "main.go", []string{"run"}
			if strings.Contains(code, "*testing.T") {
				file, arguments = "main_test.go", []string{"test"}
			}
			path := filepath.Join(t.TempDir(), file)
			if err := os.WriteFile(path, []byte(code), 0o600); err != nil {
				t.Fatal(err)
			}
			command := exec.CommandContext(context.Background(), "go", append(arguments, path)...)
			command.Dir = "../.."
			var said strings.Builder
			command.Stderr = &said
			output, err := command.Output()
			if err != nil {
				t.Fatalf("%v\n%s%s\n%s", err, output, said.String(), code)
			}
			if block[2] != "" && string(output) != block[2] {
				t.Errorf("it prints\n%s", output)
			}
		})
	}
}
