package machine

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"sync"
)

// releaseDigits is the length of a default release.
const releaseDigits = 12

// defaultRelease returns a text that is the same in all processes of one build, and changes with the machine's code.
func defaultRelease(machine any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %T", buildIdentity(), machine))
	return hex.EncodeToString(sum[:])[:releaseDigits]
}

var buildIdentity = sync.OnceValue(func() string {
	identity, err := hashExecutable()
	if err == nil {
		return identity
	}
	slog.Warn("synod: cannot read the executable, so two releases may be taken for one: set SYNOD_RELEASE", "error", err)
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.String()
	}
	return ""
})

func hashExecutable() (string, error) {
	file, err := openExecutable()
	if err != nil {
		return "", err
	}
	defer file.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, file)
	return hex.EncodeToString(hash.Sum(nil)), err
}

func openExecutable() (*os.File, error) {
	// On Linux this is the running program, even if a deployment has already put the next one at its path.
	if file, err := os.Open("/proc/self/exe"); err == nil {
		return file, nil
	}
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}
