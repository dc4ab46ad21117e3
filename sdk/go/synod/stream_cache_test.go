package synod

import "testing"

func TestTheCacheEvictsTheOldestAndRegainsTrust(t *testing.T) {
	cache := streamCache{capacity: 3 * entryOverhead}
	isTrusted := func(tag string) bool {
		known, isTrusted, _ := cache.take(tag)
		cache.put(tag, known)
		return isTrusted
	}
	for _, tag := range []string{"a", "b", "c"} {
		cache.put(tag, streamCopy{isCacheable: true})
	}
	cache.put("long", streamCopy{isCacheable: true, entries: make([]Entry, 1)})
	if isTrusted("a") || isTrusted("long") || !isTrusted("b") || !isTrusted("c") {
		t.Errorf("the cache has %v", cache.byTag)
	}
	for _, areCurrent := range []bool{false, true} {
		for range 2 * stalenessLimit {
			cache.record(areCurrent)
		}
		if isTrusted("c") != areCurrent {
			t.Errorf("the staleness is %d", cache.staleness)
		}
	}
}
