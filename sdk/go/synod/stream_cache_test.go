package synod

import "testing"

func TestTheCacheKeepsTheNewestLongStreams(t *testing.T) {
	copyOf := func(length int) streamCopy { return streamCopy{isCacheable: true, entries: make([]Entry, length)} }
	cache := streamCache{capacity: 3 * copyOf(shortStream+1).size()}
	for _, tag := range []string{"oldest", "b", "c"} {
		cache.put(tag, copyOf(shortStream+1))
	}
	cache.put("short", copyOf(shortStream))
	cache.put("huge", copyOf(2*shortStream))
	for tag, want := range map[string]bool{"oldest": false, "short": false, "huge": false, "b": true, "c": true} {
		if isKept := cache.take(tag).isCacheable; isKept != want {
			t.Errorf("%s is kept: %t", tag, isKept)
		}
	}
}

func TestEachChangeOfAStreamIsAnotherRevision(t *testing.T) {
	shared, own := Entry{Index: 1, Tags: []string{"a", "b"}}, Entry{Index: 2, Tags: []string{"a"}}
	seen := map[revision]bool{}
	for _, entries := range [][]Entry{
		{shared},
		{shared, own},
		{{Index: 1, Tags: []string{"a"}}, own},
		{{Index: 1, Tags: []string{"a"}, Redacted: true}, own},
		{own},
		{},
	} {
		revision := streamCopy{entries: entries}.revision()
		if seen[revision] {
			t.Errorf("%v has the revision of an earlier state", entries)
		}
		seen[revision] = true
	}
}

func TestTheCacheNotesAStreamThatCanExpire(t *testing.T) {
	cache := streamCache{capacity: defaultDecideCacheBytes}
	cache.put("a", streamCopy{entries: make([]Entry, 2*shortStream), through: 200})
	if known := cache.take("a"); !known.canExpire || len(known.entries) > 0 {
		t.Errorf("the cache has %v", known)
	}
}
