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

// The reasons are the protocol's. Only those of the operator's calls have no name here.
func TestReasonsAreTheProtocols(t *testing.T) {
	source, err := os.ReadFile("reason.go")
	if err != nil {
		t.Fatal(err)
	}
	named := map[string]bool{}
	for _, match := range regexp.MustCompile(`Reason = "(\w+)"`).FindAllStringSubmatch(string(source), -1) {
		named[match[1]] = true
		if _, ok := synodpb.Reason_value["REASON_"+match[1]]; !ok {
			t.Errorf("the protocol has no reason %s", match[1])
		}
	}
	operators := strings.Fields(`UNSPECIFIED NOT_EVERY_MEMBER VERSION_CONFLICT CHANGE_PENDING UNKNOWN_MEMBER USED_MEMBER
		ALREADY_VOTER LAST_VOTER TOO_MANY_MEMBERS NOT_CAUGHT_UP NOT_LEADER OTHER_CLUSTER OTHER_GENESIS NOT_LISTED
		INVALID_GENESIS INVALID_SETTINGS NOT_TRANSFERRED NOT_RENEWABLE NOT_THE_OPERATOR DEMOTION_CONFLICT`)
	for _, name := range slices.Sorted(maps.Keys(synodpb.Reason_value)) {
		word := strings.TrimPrefix(name, "REASON_")
		if named[word] == slices.Contains(operators, word) {
			t.Errorf("%s is to be named here, or to be in the list of the operator's", word)
		}
	}
}
