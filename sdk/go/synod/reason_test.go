package synod

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"synod.dev/sdk/go/synodpb"
)

// The reasons and the resources are the protocol's.
func TestReasonsAreTheProtocols(t *testing.T) {
	source, err := os.ReadFile("reason.go")
	if err != nil {
		t.Fatal(err)
	}
	for kind, values := range map[string]map[string]int32{"Reason": synodpb.Reason_value, "Resource": synodpb.Resource_value} {
		prefix := strings.ToUpper(kind) + "_"
		named := []string{prefix + "UNSPECIFIED"}
		for _, match := range regexp.MustCompile(kind+` = "(\w+)"`).FindAllStringSubmatch(string(source), -1) {
			named = append(named, prefix+match[1])
		}
		slices.Sort(named)
		if want := slices.Sorted(maps.Keys(values)); !slices.Equal(named, want) {
			t.Errorf("reason.go has %v, and the protocol has %v", named, want)
		}
	}
}
