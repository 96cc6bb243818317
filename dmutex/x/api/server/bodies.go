package server

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"reflect"
	"strings"
	"time"

	"github.com/treequorum/dmutex/dmutex/x/api/proxy"
	"github.com/treequorum/dmutex/dmutex/x/api/wire"
)

// This file decodes and validates the bodies of requests. Package wire defines their types.

// These are the limits on the body of a call.
const (
	maxBodyBytes   = 4 << 10
	minSecretBytes = 16
	minTTLMS       = int64(proxy.MinLeaseTTL / time.Millisecond)
	maxTTLMS       = 3_600_000
	maxWaitMS      = 86_400_000
)

// omittedTTLMS stands for an omitted ttl_ms. It is not zero, because a caller that sends zero may
// expect a lease that never expires.
const omittedTTLMS = math.MinInt64

func validateAcquire(r *wire.AcquireRequest) error {
	wantsToken := r.Token || r.TokenWaitMS != 0
	validTTL := minTTLMS <= r.TTLMS && r.TTLMS <= maxTTLMS
	switch {
	case r.TTLMS != omittedTTLMS && !validTTL:
		return badRequest("ttl_ms is %d: use %d to %d milliseconds, or omit it", r.TTLMS, minTTLMS, maxTTLMS)
	case r.StrictTTL && !validTTL:
		return badRequest("strict_ttl requires a ttl_ms of at least %d milliseconds", minTTLMS)
	case r.Secret != "" && len(r.Secret) < minSecretBytes:
		return badRequest("the secret is too short: use at least %d random characters, or omit it", minSecretBytes)
	case namesLease(r.Secret):
		return badRequest("the secret contains %q, like that of a lease: choose a new secret without that character",
			secretSeparator)
	case r.PollMS != 0 && r.Secret == "":
		return badRequest("poll_ms requires a secret, by which the agent recognizes the repeated call")
	case r.Limit < 0 || r.Limit > proxy.MaxLimit:
		return badRequest("limit is %d: use 1 to %d slots, or omit it for a mutex", r.Limit, proxy.MaxLimit)
	case r.Shared && r.Limit != 0:
		return badRequest(
			"shared and limit exclude each other: use shared for any number of readers, or limit for a semaphore")
	case r.Shared && wantsToken:
		return errSharedToken()
	case r.Job != nil:
		if err := validateBegin(&wire.BeginRequest{JobRequest: *r.Job}); err != nil {
			return err
		}
	}
	return errors.Join(validateWait("wait_ms", r.WaitMS), validateWait("poll_ms", r.PollMS),
		validateWait("token_wait_ms", r.TokenWaitMS))
}

func validateRenew(r *wire.RenewRequest) error { return validateSecret(r.Secret) }

func validateRelease(r *wire.ReleaseRequest) error {
	if err := proxy.CheckName("detail", r.Detail, 0, wire.MaxDetailBytes); err != nil {
		return badRequest("%v", err)
	}
	return validateSecret(r.Secret)
}

func validateWatch(r *wire.WatchRequest) error {
	return errors.Join(validateSecret(r.Secret), validateWait("wait_ms", r.WaitMS))
}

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

// readBody decodes and validates a body. It rejects unknown fields, because ignoring one could
// change the meaning of a call. It reads to the end, because only then does net/http notice a
// disconnect.
func readBody[B any](w http.ResponseWriter, r *http.Request, limit int, body *B, validate func(*B) error) error {
	text, err := io.ReadAll(io.LimitReader(r.Body, int64(limit)+1))
	switch {
	case err != nil:
		return withStatus(http.StatusRequestTimeout,
			badRequest("the body did not arrive within %v: %v", bodyTimeout, err))
	case len(text) > limit:
		return withStatus(http.StatusRequestEntityTooLarge,
			badRequest("the body is too long: the limit is %d bytes", limit))
	case r.URL.RawQuery != "":
		return badRequest("this call takes no query: send a JSON object as the body (fields: %s)", fieldsOf(body))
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
	return validate(body)
}

// errBadJSON explains why a body cannot be decoded, without naming Go types.
func errBadJSON(body any, err error) error {
	if _, ok := errors.AsType[base64.CorruptInputError](err); ok {
		return badRequest(`data and if_data must be strings in base64, such as "NDE=" for the text 41`)
	}
	if field, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // This error has no type.
		return badRequest("the field %s is unknown to this agent, which runs dmutex %s: correct it (fields: %s), "+
			"or upgrade the agent", field, proxy.Version(), fieldsOf(body))
	}
	switch e, ok := errors.AsType[*json.UnmarshalTypeError](err); {
	case !ok:
		return badRequest("the body must be a JSON object (fields: %s): %v", fieldsOf(body), err)
	case e.Field == "":
		return badRequest("the body must be a JSON object (fields: %s), not a JSON %s", fieldsOf(body), e.Value)
	default:
		field := e.Field[strings.LastIndex(e.Field, ".")+1:] // The path includes the enclosing objects.
		return badRequest("the field %s has the wrong type: use %s, not the JSON %s", field, jsonType(e.Type), e.Value)
	}
}

// fieldsOf lists the JSON fields of the struct to which body points, for error messages.
func fieldsOf(body any) string {
	var names []string
	for _, field := range reflect.VisibleFields(reflect.TypeOf(body).Elem()) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "" && name != "-" {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// jsonType describes the JSON values that a field of type t accepts.
func jsonType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Slice:
		if t.Elem().Kind() != reflect.Uint8 {
			return "an array"
		}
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
