package api

import (
	"errors"
	"testing"
	"time"

	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

func TestJobIsRecordedAcrossARestart(t *testing.T) {
	atSite(t, 3, true, func(t *testing.T, s *site) {
		ctx, lease, asked := t.Context(), s.lock(client.Options{}), s.cluster.Node("n01").Now()
		wantDue := func(want bool, after time.Duration) status.JobCheck {
			t.Helper()
			d, err := lease.CheckJob(ctx, time.Minute, asked.Add(after), asked.Add(after))
			if err != nil || d.Due != want {
				t.Errorf("after %v: got %+v and %v, want due: %t", after, d, err, want)
			}
			return d
		}
		wantDue(true, 0)
		s.stop()
		run := status.Job{Asked: asked, Began: asked.Add(time.Second), Ended: asked.Add(3 * time.Second)}
		recorded := inBackground(func() error { return lease.RecordJob(ctx, time.Minute, run) })
		s.start()
		if err := <-recorded; err != nil {
			t.Errorf("RecordJob during a restart: %v", err)
		}
		if last := wantDue(false, 59*time.Second).Last; last.Host != "n01" || !last.Ended.Equal(run.Ended) {
			t.Errorf("the last success is %+v, want %+v on n01", last, run)
		}
		wantDue(true, time.Minute)
		if _, err := lease.CheckJob(ctx, time.Minute, asked.Add(time.Hour), asked.Add(time.Hour)); client.CodeOf(err) != client.CodeClockSkew {
			t.Errorf("with a clock that is an hour ahead: got %v, want the code %s", err, client.CodeClockSkew)
		}
		s.wantValue("", nil)(lease.SetValue(ctx, client.Write{})) // The value is separate from the record.
		if err := s.client.ForgetJob(ctx, "x", time.Second); !errors.Is(err, client.ErrBusy) {
			t.Errorf("ForgetJob while the lock is held: got %v, want busy", err)
		}
		s.unlock(lease)
		for prefix, want := range map[string]int{"": 1, "x": 1, "y": 0} {
			if list, err := s.client.Jobs(ctx, prefix); err != nil || len(list.Jobs) != want {
				t.Errorf("prefix %q: got %+v and %v, want %d jobs", prefix, list, err, want)
			}
		}
		wantHost := func(name, want string) {
			t.Helper()
			if job, err := s.client.Job(ctx, name); err != nil || job.Host != want {
				t.Errorf("job %q: got %+v and %v, want the host %q", name, job, err, want)
			}
		}
		wantHost("x", "n01")
		wantHost("w", "")
		if _, err := s.client.Job(ctx, ""); client.CodeOf(err) != client.CodeInvalidName {
			t.Errorf("a job without a name: got %v, want the code %s", err, client.CodeInvalidName)
		}
		if err := s.client.ForgetJob(ctx, "x", time.Second); err != nil {
			t.Error(err)
		}
		wantHost("x", "")
		lease = s.lock(client.Options{})
		wantDue(true, time.Second)
		s.unlock(lease)
	})
}
