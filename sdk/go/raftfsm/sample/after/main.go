// Command after keeps the stock of a shop on Synod: POST /stock/ITEM?by=N and GET /stock/ITEM.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"synod.dev/sdk/go/raftfsm"
)

const timeout = 10 * time.Second

// change is a command: the number of an item changes by a number.
type change struct {
	Item string
	By   int
}

// stock has the number of each item.
type stock struct {
	mu    sync.Mutex
	items map[string]int
}

// Apply returns the new number, or an error if there would be too few.
func (s *stock) Apply(entry *raft.Log) any {
	var wanted change
	if err := json.Unmarshal(entry.Data, &wanted); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.items[wanted.Item]+wanted.By < 0 {
		return fmt.Errorf("there are only %d", s.items[wanted.Item])
	}
	s.items[wanted.Item] += wanted.By
	return s.items[wanted.Item]
}

func (s *stock) Snapshot() (raft.FSMSnapshot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return saved(maps.Clone(s.items)), nil
}

func (s *stock) Restore(state io.ReadCloser) error {
	defer state.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.items = map[string]int{}
	return json.NewDecoder(state).Decode(&s.items)
}

type saved map[string]int

func (s saved) Persist(sink raft.SnapshotSink) error {
	if err := json.NewEncoder(sink).Encode(s); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (s saved) Release() {}

func main() {
	listen := flag.String("http", "127.0.0.1:8000", "address for the shop")
	flag.Parse()

	shop := &stock{items: map[string]int{}}
	node, err := raftfsm.NewRaft(raft.DefaultConfig(), shop)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		<-node.Done() // It cannot continue: the next container begins with the newest snapshot.
		log.Fatal(node.Err())
	}()
	http.HandleFunc("POST /stock/{item}", func(w http.ResponseWriter, r *http.Request) {
		by, err := strconv.Atoi(r.FormValue("by"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		command, _ := json.Marshal(change{r.PathValue("item"), by})
		applied := node.Apply(command, timeout)
		if err := applied.Error(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else if refused, ok := applied.Response().(error); ok {
			http.Error(w, refused.Error(), http.StatusConflict)
		} else {
			fmt.Fprintln(w, applied.Response())
		}
	})
	http.HandleFunc("GET /stock/{item}", func(w http.ResponseWriter, r *http.Request) {
		if err := node.Barrier(timeout).Error(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		shop.mu.Lock()
		defer shop.mu.Unlock()
		fmt.Fprintln(w, shop.items[r.PathValue("item")])
	})
	log.Fatal(http.ListenAndServe(*listen, nil))
}
