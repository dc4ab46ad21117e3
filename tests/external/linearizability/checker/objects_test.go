package main

import (
	"errors"
	"testing"
	"time"
)

func TestObjects(t *testing.T) {
	lock := func(op string, at int64, token uint64) *objectOp {
		return &objectOp{Op: op, Call: at, Return: at + 1, OK: true, Version: token, TTL: 100}
	}
	row := func(op string, at int64, version uint64, expected *uint64) *objectOp {
		return &objectOp{Op: op, Call: at, Return: at + 1, OK: true, Version: version, Expected: expected}
	}
	absent := new(uint64)
	for name, test := range map[string]struct {
		want error
		ops  []*objectOp
	}{
		"release":         {nil, []*objectOp{lock("acquire", 0, 1), lock("release", 2, 1), lock("acquire", 4, 2)}},
		"expiry":          {nil, []*objectOp{lock("acquire", 0, 1), lock("acquire", 100, 2)}},
		"two holders":     {errIllegal, []*objectOp{lock("acquire", 0, 1), lock("acquire", 50, 2)}},
		"ignored renewal": {errIllegal, []*objectOp{lock("acquire", 0, 1), lock("renew", 50, 1), lock("acquire", 100, 2)}},
		"repeated token":  {errIllegal, []*objectOp{lock("acquire", 0, 1), lock("acquire", 100, 1)}},
		"old token":       {errIllegal, []*objectOp{lock("acquire", 0, 1), lock("acquire", 100, 2), lock("append", 102, 1)}},
		"recreated row":   {nil, []*objectOp{row("put", 0, 1, absent), row("delete", 2, 2, nil), row("put", 4, 3, absent)}},
		"stale get":       {errIllegal, []*objectOp{row("put", 0, 1, nil), row("put", 2, 2, nil), row("get", 4, 1, nil)}},
		"lost row":        {errIllegal, []*objectOp{row("put", 0, 1, nil), row("get", 2, 0, nil)}},
		"two winners":     {errIllegal, []*objectOp{row("put", 0, 1, absent), row("put", 0, 2, absent)}},
	} {
		if err := (checker{timeout: time.Minute}).checkObject(test.ops); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}
