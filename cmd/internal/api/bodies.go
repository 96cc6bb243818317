package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/client"
	"github.com/treequorum/dmutex/dmutex/status"
)

// These are the limits on the body of a call.
const (
	maxBodyBytes   = 4 << 10
	minSecretBytes = 16
	minTTLMS       = 100
	maxTTLMS       = 3_600_000
	maxWaitMS      = 86_400_000
)

// requestBody is the JSON body of a call.
type requestBody interface {
	// validate returns an error if a value is out of range.
	validate() error
	// fields lists the documented fields, for error messages.
	fields() string
}

// docs/HTTP.md describes the fields of the following types.

type acquireRequest struct {
	WaitMS      int64          `json:"wait_ms,omitempty"`
	TTLMS       int64          `json:"ttl_ms,omitempty"`
	Label       string         `json:"label,omitempty"`
	Shared      bool           `json:"shared,omitempty"`
	Limit       int            `json:"limit,omitempty"`
	Token       bool           `json:"token,omitempty"`
	Secret      string         `json:"secret,omitempty"`
	PollMS      int64          `json:"poll_ms,omitempty"`
	TokenWaitMS int64          `json:"token_wait_ms,omitempty"`
	Brief       bool           `json:"brief,omitempty"`
	BootID      string         `json:"boot_id,omitempty"`
	Process     client.Process `json:"process,omitzero"`
}

type renewRequest struct {
	Secret string `json:"secret"`
}

type watchRequest struct {
	Secret  string         `json:"secret"`
	WaitMS  int64          `json:"wait_ms,omitempty"`
	Token   bool           `json:"token,omitempty"`
	Command client.Command `json:"command,omitzero"`
}

type releaseRequest struct {
	Secret string `json:"secret"`
	GaveUp bool   `json:"gave_up,omitempty"`
}

// leaseResponse is the response to acquire, renew and watch.
type leaseResponse struct {
	Secret     string          `json:"secret,omitempty"`
	ID         string          `json:"id"`
	ValidMS    int64           `json:"valid_ms"`
	TTLMS      int64           `json:"ttl_ms"`
	Slot       int             `json:"slot,omitempty"`
	Token      uint64          `json:"token,omitempty,string"` // JavaScript rounds numbers above 2^53.
	Losing     *status.Waiting `json:"losing,omitempty"`
	Resumable  bool            `json:"resumable,omitempty"`
	Draining   bool            `json:"draining,omitempty"`
	Restarting bool            `json:"restarting,omitempty"`
	NowNS      int64           `json:"now_ns,omitempty"`
	DeadlineNS int64           `json:"deadline_ns,omitempty"`
}

type releaseResponse struct {
	Released bool `json:"released"`
}

func (r *acquireRequest) validate() error {
	switch {
	case r.TTLMS < minTTLMS || r.TTLMS > maxTTLMS:
		return badRequest("ttl_ms is %d: use %d to %d milliseconds, or omit it", r.TTLMS, minTTLMS, maxTTLMS)
	case r.Secret != "" && len(r.Secret) < minSecretBytes:
		return badRequest("the secret is too short: use at least %d random characters, or omit it", minSecretBytes)
	case r.PollMS != 0 && r.Secret == "":
		return badRequest("poll_ms requires a secret, by which the agent recognizes the repeated call")
	case r.Limit < 0 || r.Limit > dmutex.MaxLimit:
		return badRequest("limit is %d: use 1 to %d slots, or omit it for a mutex", r.Limit, dmutex.MaxLimit)
	case r.Shared && r.Limit != 0:
		return badRequest("shared and limit exclude each other: use shared for any number of readers, or limit for a semaphore")
	case r.Shared && (r.Token || r.TokenWaitMS != 0):
		return errSharedToken()
	}
	return errors.Join(validateWait("wait_ms", r.WaitMS), validateWait("poll_ms", r.PollMS), validateWait("token_wait_ms", r.TokenWaitMS))
}

func (r *renewRequest) validate() error   { return validateSecret(r.Secret) }
func (r *releaseRequest) validate() error { return validateSecret(r.Secret) }

func (r *watchRequest) validate() error {
	return errors.Join(validateSecret(r.Secret), validateWait("wait_ms", r.WaitMS))
}

func (*acquireRequest) fields() string {
	return "wait_ms, ttl_ms, label, shared, limit, token, secret, poll_ms, token_wait_ms, brief, boot_id, process"
}
func (*renewRequest) fields() string   { return "secret" }
func (*watchRequest) fields() string   { return "secret, wait_ms, token, command" }
func (*releaseRequest) fields() string { return "secret, gave_up" }

func validateWait(field string, ms int64) error {
	if ms < 0 || ms > maxWaitMS {
		return badRequest("%s is %d: use 0 to %d milliseconds", field, ms, maxWaitMS)
	}
	return nil
}

func validateSecret(secret string) error {
	if len(secret) < minSecretBytes {
		return badRequest(`send {"secret": "..."} with the complete secret that acquire returned`)
	}
	return nil
}

// readBody decodes and validates a body. It rejects unknown fields, because people write these
// requests by hand. It reads to the end, because only then does net/http notice a disconnect.
func readBody(w http.ResponseWriter, r *http.Request, body requestBody) error {
	text, err := io.ReadAll(io.LimitReader(r.Body, maxBodyBytes+1))
	switch {
	case err != nil:
		return withStatus(http.StatusRequestTimeout, badRequest("the body did not arrive within %v: %v", bodyTimeout, err))
	case len(text) > maxBodyBytes:
		return withStatus(http.StatusRequestEntityTooLarge, badRequest("the body is too long: the limit is %d bytes", maxBodyBytes))
	case r.URL.RawQuery != "":
		return badRequest("this call takes no query: send a JSON object as the body (fields: %s)", body.fields())
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(body); err != nil && !errors.Is(err, io.EOF) {
		return errBadJSON(body, err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return badRequest("the body must be one JSON object, with nothing after it")
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // A call may block for longer than limitBody allows.
	return body.validate()
}

// errBadJSON explains why a body cannot be decoded, without naming Go types.
func errBadJSON(body requestBody, err error) error {
	if _, ok := errors.AsType[base64.CorruptInputError](err); ok {
		return badRequest(`data and if_data must be strings in base64, such as "NDE=" for the text 41`)
	}
	switch e, ok := errors.AsType[*json.UnmarshalTypeError](err); {
	case !ok:
		return badRequest("the body must be a JSON object (fields: %s): %v", body.fields(), err)
	case e.Field == "":
		return badRequest("the body must be a JSON object (fields: %s), not a JSON %s", body.fields(), e.Value)
	default:
		field := e.Field[strings.LastIndex(e.Field, ".")+1:] // The path includes embedded Go types.
		return badRequest("the field %s has the wrong type: use %s, not the JSON %s", field, jsonType(e.Type), e.Value)
	}
}

// jsonType describes the JSON values that a field of type t accepts.
func jsonType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Slice:
		return "a string in base64"
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Struct:
		return "an object"
	default:
		return "an integer"
	}
}
