package main

import (
	"context"
	"iter"

	"synod.dev/sdk/go/synod"
)

// coordinationArguments are those that only the calls of locks, tables and schedules have.
type coordinationArguments struct {
	Lock     *uint64 `json:"lock"`
	TTLMs    *int64  `json:"ttl_ms"`
	Value    string  `json:"value"`
	Try      bool    `json:"try"`
	Prefix   string  `json:"prefix"`
	Watch    string  `json:"watch"`
	Cron     string  `json:"cron"`
	TimeZone string  `json:"time_zone"`
	Missed   string  `json:"missed"`

	Versions      map[string]uint64 `json:"versions"`
	RequireLeader bool              `json:"require_leader"`
}

func (a *adapter) coordinationCalls() map[string]func(call) later {
	return map[string]func(call) later{
		"lock_acquire":    unordered(a.lockAcquire),
		"lock_release":    unordered(func(c call) (any, error) { return object{}, a.heldLock(c).Release(c.ctx) }),
		"lock_state":      unordered(func(c call) (any, error) { return object{"lost": a.heldLock(c).Context().Err() != nil}, nil }),
		"lock_resume":     unordered(a.lockResume),
		"lock_set_value":  unordered(func(c call) (any, error) { return object{}, a.heldLock(c).SetValue(c.ctx, []byte(c.Value)) }),
		"lock_get":        unordered(lockGet),
		"locks":           unordered(locks),
		"lock_watch":      unordered(a.lockWatch),
		"locks_watch":     unordered(a.locksWatch),
		"table_put":       unordered(a.tablePut),
		"table_delete":    unordered(a.tableDelete),
		"table_get":       unordered(tableGet),
		"table_list":      unordered(tableList),
		"table_watch":     unordered(a.tableWatch),
		"watch_next":      unordered(func(c call) (any, error) { return a.watch(c).next() }),
		"watch_close":     unordered(func(c call) (any, error) { a.watch(c).stop(); return object{}, nil }),
		"schedule_put":    unordered(schedulePut),
		"schedule_get":    unordered(scheduleGet),
		"schedules":       unordered(schedules),
		"schedule_delete": unordered(func(c call) (any, error) { return object{}, c.client.Schedule(c.Name).Delete(c.ctx) }),
	}
}

func (a *adapter) heldLock(c call) *synod.HeldLock {
	value, _ := a.locks.Load(*c.Lock)
	held, _ := value.(*synod.HeldLock)
	return held
}

func (a *adapter) lockAcquire(c call) (_ any, err error) {
	options := []synod.LockOption{synod.WithValue([]byte(c.Value))}
	if c.TTLMs != nil {
		options = append(options, synod.WithTTL(milliseconds(*c.TTLMs)))
	}
	var held *synod.HeldLock
	if c.Try {
		held, err = c.client.Lock(c.Name).TryAcquire(c.ctx, milliseconds(c.WaitMs), options...)
	} else {
		held, err = c.client.Lock(c.Name).Acquire(c.ctx, options...)
	}
	if held == nil {
		return object{"token": 0}, err
	}
	a.locks.Store(held.Token, held)
	return object{"token": held.Token}, nil
}

func (a *adapter) lockResume(c call) (any, error) {
	isHeld, err := a.heldLock(c).Resume(c.ctx)
	return object{"held": isHeld}, err
}

func lockJSON(lock synod.LockInfo) object {
	return object{
		"name": lock.Name, "token": lock.Token, "value": string(lock.Value), "ttl_ms": lock.TTL.Milliseconds(), "waiters": lock.Waiters,
		"stale": lock.Stale, "holder": lock.Holder, "waiter_ids": lock.WaiterIDs,
	}
}

func lockGet(c call) (any, error) {
	lock, err := c.client.Lock(c.Name).Get(c.ctx, c.Consistency.of())
	return lockJSON(lock), err
}

func locks(c call) (any, error) {
	all, err := c.client.LocksWithPrefix(c.ctx, c.Prefix, c.Consistency.of())
	return object{"locks": listJSON(all, lockJSON)}, err
}

// watch is an open watch of a lock or a table.
type watch struct {
	next later
	stop func()
}

func (a *adapter) watch(c call) watch {
	found, _ := a.watches.Load(c.Watch)
	return found.(watch)
}

func openWatch[T any](a *adapter, c call, values iter.Seq2[T, error], format func(T) object) (any, error) {
	pull, stop := iter.Pull2(values)
	a.watches.Store(c.Watch, watch{stop: stop, next: func() (any, error) {
		value, err, _ := pull()
		return format(value), err
	}})
	return a.watch(c).next()
}

func (a *adapter) lockWatch(c call) (any, error) {
	return openWatch(a, c, c.client.Lock(c.Name).Watch(context.Background()), lockJSON)
}

func (a *adapter) locksWatch(c call) (any, error) {
	holders := map[string]synod.LockInfo{}
	return openWatch(a, c, c.client.WatchLocks(context.Background(), c.Prefix), func(update synod.LockUpdate) object {
		update.ApplyTo(holders)
		tokens := object{}
		for name, lock := range holders {
			tokens[name] = lock.Token
		}
		return object{"reset": update.Reset, "stale": update.Stale, "tokens": tokens}
	})
}

func (a *adapter) tableWatch(c call) (any, error) {
	values := map[string][]byte{}
	return openWatch(a, c, c.client.Table(c.Name).Watch(context.Background(), c.Prefix), func(update synod.TableUpdate) object {
		update.ApplyTo(values)
		texts := object{}
		for key, value := range values {
			texts[key] = string(value)
		}
		return object{"reset": update.Reset, "stale": update.Stale, "values": texts}
	})
}

// guards are the expected version and the lock of a write.
func (a *adapter) guards(c call) (options []synod.AppendOption) {
	if c.Expected.AppendOption != nil {
		options = append(options, c.Expected.AppendOption)
	}
	for stream, version := range c.Versions {
		options = append(options, synod.WithConditions(synod.VersionIs(stream, version)))
	}
	if c.Lock != nil {
		options = append(options, synod.WithLock(a.heldLock(c)))
	}
	return options
}

func (a *adapter) tablePut(c call) (any, error) {
	version, err := c.client.Table(c.Name).Put(c.ctx, c.key(), []byte(c.Value), a.guards(c)...)
	return object{"version": version}, err
}

func (a *adapter) tableDelete(c call) (any, error) {
	return object{}, c.client.Table(c.Name).Delete(c.ctx, c.key(), a.guards(c)...)
}

func rowJSON(row synod.Row) object {
	if row.Version == 0 {
		return nil
	}
	return object{"key": row.Key, "value": string(row.Value), "version": row.Version}
}

func tableGet(c call) (any, error) {
	row, err := c.client.Table(c.Name).Get(c.ctx, c.key(), c.Consistency.of())
	return object{"row": rowJSON(row)}, err
}

func tableList(c call) (any, error) {
	options := synod.ListRowsOptions{Prefix: c.Prefix, After: c.AfterName, Limit: orZero(c.Limit), Consistency: c.Consistency.of()}
	rows, err := c.client.Table(c.Name).List(c.ctx, options)
	return object{"rows": listJSON(rows, rowJSON)}, err
}

var missedTicks = map[string]synod.MissedTicks{"skip": synod.MissedSkip, "once": synod.MissedOnce, "all": synod.MissedAll}

func schedulePut(c call) (any, error) {
	config := synod.ScheduleConfig{Cron: c.Cron, TimeZone: c.TimeZone, Entry: c.newEntries()[0], Missed: missedTicks[c.Missed]}
	config.SkipIfUnfinishedIn = c.SkipIfUnfinishedIn
	created, err := c.client.Schedule(c.Name).Put(c.ctx, config)
	return object{"created": created}, err
}

func scheduleJSON(info synod.ScheduleInfo) object {
	return object{
		"name": info.Name, "cron": info.Config.Cron, "time_zone": info.Config.TimeZone, "missed": nameOf(missedTicks, info.Config.Missed),
		"text": string(info.Config.Entry.Payload), "next_ms": timeJSON(info.NextTime), "last_index": info.LastIndex,
		"skip_if_unfinished_in": info.Config.SkipIfUnfinishedIn,
	}
}

func scheduleGet(c call) (any, error) {
	info, err := c.client.Schedule(c.Name).Get(c.ctx, c.Consistency.of())
	return scheduleJSON(info), err
}

func schedules(c call) (any, error) {
	all, err := c.client.Schedules(c.ctx, c.Consistency.of())
	return object{"schedules": listJSON(all, scheduleJSON)}, err
}
