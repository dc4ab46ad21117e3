package synod

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"synod.dev/sdk/go/synodpb"
)

// Schedule appends an entry for each tick of a cron expression, once, also across failovers. A queue that matches the
// entries makes them periodic jobs. A remote client needs the permission "schedule".
type Schedule struct {
	client *Client
	name   string
}

// Schedule returns the schedule of a name, 1 to 253 bytes. It sends no request: see [Schedule.Put].
func (c *Client) Schedule(name string) *Schedule { return &Schedule{client: c, name: name} }

func (s *Schedule) validate() *Error { return validText("the name of the schedule", s.name) }

// MissedTicks says which of the ticks that are more than a minute late are appended.
type MissedTicks int32

const (
	// MissedSkip appends none.
	MissedSkip = MissedTicks(synodpb.MissedTicks_MISSED_TICKS_SKIP)
	// MissedOnce, the default, appends one in place of all.
	MissedOnce = MissedTicks(synodpb.MissedTicks_MISSED_TICKS_ONCE)
	// MissedAll appends all, oldest first.
	MissedAll = MissedTicks(synodpb.MissedTicks_MISSED_TICKS_ALL)
)

// ScheduleConfig says what a schedule appends, and when.
type ScheduleConfig struct {
	// Cron has five fields, as in "30 2 * * MON-FRI", or six with the second first.
	Cron string
	// TimeZone is an IANA name, such as "Europe/Berlin"; by default UTC.
	TimeZone string
	// Entry has at most 8 KiB. Each tick adds the headers "schedule" and "tick".
	Entry  NewEntry
	Missed MissedTicks
	// SkipIfUnfinishedIn names an existing queue. A tick is skipped while the previous one is an unfinished job there.
	SkipIfUnfinishedIn string
}

// ScheduleInfo is a schedule and its state.
type ScheduleInfo struct {
	Name   string
	Config ScheduleConfig
	// NextTime and LastTime are those of the next and the last tick, and LastIndex is the last one's; zero if there is none.
	NextTime, LastTime time.Time
	LastIndex          uint64
}

func scheduleInfoOf(wire *synodpb.Schedule) ScheduleInfo {
	config, entry := wire.GetConfig(), wire.GetConfig().GetEntry()
	return ScheduleInfo{
		Name: wire.GetName(), NextTime: timeOf(wire.GetNextTime()), LastTime: timeOf(wire.GetLastTime()), LastIndex: wire.GetLastIndex(),
		Config: ScheduleConfig{
			Cron: config.GetCron(), TimeZone: config.GetTimeZone(), Missed: MissedTicks(config.GetMissed()),
			Entry:              NewEntry{Payload: entry.GetPayload(), Headers: entry.GetHeaders(), Type: entry.GetType(), Tags: entry.GetTags()},
			SkipIfUnfinishedIn: config.GetSkipIfUnfinishedIn(),
		},
	}
}

// scheduleEntry validates and converts an entry by encoding it as an append does, so that both have the same rules.
func scheduleEntry(entry NewEntry) (*synodpb.NewEntry, *Error) {
	var encoder appendEncoder
	if err := encoder.entry(&entry, &appendOptions{}); err != nil {
		return nil, err
	}
	var request synodpb.AppendRequest
	if err := proto.Unmarshal(encoder.wire, &request); err != nil {
		return nil, invalid("the entry cannot be encoded: %v", err)
	}
	return request.Entries[0], nil
}

// Put creates or replaces the schedule, and reports whether this request created it. An invalid expression or time zone
// fails with [ErrInvalid].
func (s *Schedule) Put(ctx context.Context, config ScheduleConfig) (created bool, err error) {
	entry, entryErr := scheduleEntry(config.Entry)
	wire := &synodpb.ScheduleConfig{
		Cron: config.Cron, TimeZone: config.TimeZone, Missed: synodpb.MissedTicks(config.Missed), Entry: entry,
		SkipIfUnfinishedIn: config.SkipIfUnfinishedIn,
	}
	misuse := cmp.Or(s.validate(), validText("Cron", config.Cron), validText("TimeZone", config.TimeZone),
		entryErr, validText("SkipIfUnfinishedIn", config.SkipIfUnfinishedIn))
	response, err := retryIfValid(ctx, s.client, misuse, s.client.schedules.PutSchedule, &synodpb.PutScheduleRequest{Name: s.name, Config: wire})
	return response.GetCreated(), err
}

// Get returns the schedule's configuration and state, or fails with [ErrNotFound].
func (s *Schedule) Get(ctx context.Context, consistency Consistency) (ScheduleInfo, error) {
	request := &synodpb.GetScheduleRequest{Name: s.name, Consistency: s.client.wire(consistency)}
	response, err := retryIfValid(ctx, s.client, cmp.Or(s.validate(), consistency.validate()), s.client.schedules.GetSchedule, request)
	return scheduleInfoOf(response.GetSchedule()), err
}

// Delete deletes the schedule, if it exists. Its entries stay in the log.
func (s *Schedule) Delete(ctx context.Context) error {
	_, err := retryIfValid(ctx, s.client, s.validate(), s.client.schedules.DeleteSchedule, &synodpb.DeleteScheduleRequest{Name: s.name})
	return err
}

// Schedules returns all schedules, by name.
func (c *Client) Schedules(ctx context.Context, consistency Consistency) ([]ScheduleInfo, error) {
	request := &synodpb.ListSchedulesRequest{Consistency: c.wire(consistency)}
	response, err := retryIfValid(ctx, c, consistency.validate(), c.schedules.ListSchedules, request)
	var list []ScheduleInfo
	for _, wire := range response.GetSchedules() {
		list = append(list, scheduleInfoOf(wire))
	}
	return list, err
}
