package server

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/server/internal/auth"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
	"github.com/treequorum/dmutex/dmutex/x/logging"
)

// This file serves the pause of a job and the drain of the agent. The node has their rules.

func validatePause(r *wire.PauseRequest) error {
	if limit := wire.MaxPause.Milliseconds(); r.ForMS < 0 || r.ForMS > limit {
		return badRequest("for_ms is %d: use 1 to %d milliseconds, or omit it for a pause without an end",
			r.ForMS, limit)
	}
	return nil
}

// pause serves POST /v1/locks/{name}/pause.
func (s *Server) pause(ctx context.Context, name string, request *wire.PauseRequest) (any, error) {
	ctx, cancel := withStorageTimeout(ctx, actionTimeout)
	defer cancel()
	job, err := s.cfg.Node.PauseJob(ctx, name, milliseconds(request.ForMS))
	logWrite(auth.CallerOf(ctx).AddTo(s.cfg.Log).WithField(logging.LockKey, name), "the job was paused", err)
	return job, err
}

// resume serves POST /v1/locks/{name}/resume.
func (s *Server) resume(ctx context.Context, name string, _ *struct{}) (any, error) {
	ctx, cancel := withStorageTimeout(ctx, actionTimeout)
	defer cancel()
	job, err := s.cfg.Node.ResumeJob(ctx, name)
	logWrite(auth.CallerOf(ctx).AddTo(s.cfg.Log).WithField(logging.LockKey, name), "the job was resumed", err)
	return job, err
}

func validateDrain(r *wire.DrainRequest) error {
	if r.ForMS == nil {
		return badRequest(`for_ms is missing: send a time such as {"for_ms": 600000}, or 0 to end the drain`)
	}
	return validateWait("for_ms", *r.ForMS)
}

// drain serves POST /v1/drain.
func (s *Server) drain(_ context.Context, _ string, request *wire.DrainRequest) (any, error) {
	s.drainMu.Lock()
	defer s.drainMu.Unlock()
	response := s.cfg.Node.Drain(milliseconds(*request.ForMS))
	if s.isClosing() { // The leases may have passed to the next agent.
		return nil, errClosing()
	}
	if s.cfg.DrainFile != "" {
		text := fmt.Appendln(nil, s.cfg.BootID, int64(s.cfg.Clock()+time.Duration(response.Left)))
		if err := os.WriteFile(s.cfg.DrainFile, text, 0o600); err != nil {
			s.cfg.Log.WithError(err).Info("a restart of the agent will end its drain")
		}
	}
	return response, nil
}

// restoreDrain continues the drain of the previous agent, if the machine has not rebooted since.
func (s *Server) restoreDrain() {
	var boot string
	var end time.Duration
	text, _ := os.ReadFile(s.cfg.DrainFile) // Without the file, there is no drain.
	if _, err := fmt.Sscanln(string(text), &boot, &end); err == nil && boot == s.cfg.BootID && end > s.cfg.Clock() {
		s.cfg.Node.Drain(min(end-s.cfg.Clock(), milliseconds(maxWaitMS)))
	}
}
