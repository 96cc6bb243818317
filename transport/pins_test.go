package transport

import (
	"bufio"
	"bytes"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/treequorum/dmutex/node"
	"github.com/treequorum/dmutex/node/lab/pins"
)

// For each field of each message, the pin has the positions in the frames at which the field
// appears, and its limit. The test finds the positions by changing one field at a time. The first
// number of a position counts the frames, and the other numbers are indexes of arrays.
func TestFormatsArePinned(t *testing.T) {
	current := make(pins.Set)
	for _, typ := range allTypes() {
		var m node.Message
		fields := make(map[string]reflect.Value)
		fill(reflect.ValueOf(&m).Elem(), typ.String(), fields)
		delete(fields, typ.String()+".Type")
		m.Type = typ
		encode := func() ([]byte, error) { return new(Encoder).Message(nil, &m) }
		for name, field := range fields {
			if positions := positionsOf(t, field, encode); positions != "" {
				current[name] = positions + limitOf(field, encode)
			}
		}
	}
	greeting, _ := (&hello{node.ProtocolVersion, roleClient, "cluster", "name", "expected"}).appendFrame(nil)
	for position, value := range scalarsOf(t, greeting) {
		current["hello"+position] = value
	}
	pins.Check(t, current)
}

// fill gives each list one element, sets each number to 1 and each string to "a", and collects
// these scalars and the booleans by name.
func fill(v reflect.Value, name string, fields map[string]reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), name, fields)
	case reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i), name+"."+v.Type().Field(i).Name, fields)
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), name, fields)
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), fmt.Sprint(name, ".", i), fields)
		}
	case reflect.Map: // TestEncodingIsStable covers the only map, which has the addresses.
	default:
		set(v, 1)
		fields[name] = v
	}
}

// set sets a number to n, a string to n letters, and a boolean to whether n exceeds 1.
func set(field reflect.Value, n uint64) {
	switch {
	case field.Kind() == reflect.Bool:
		field.SetBool(n > 1)
	case field.Kind() == reflect.String:
		field.SetString(strings.Repeat("a", int(n)))
	case field.CanInt():
		field.SetInt(int64(n))
	default:
		field.SetUint(n)
	}
}

// positionsOf returns the positions and the values that differ if a field is set to 2.
func positionsOf(t *testing.T, field reflect.Value, encode func() ([]byte, error)) string {
	defer set(field, 1)
	var scalars [2]pins.Set
	for i := range scalars {
		set(field, uint64(i+1))
		frames, err := encode()
		if err != nil {
			t.Fatal(err)
		}
		scalars[i] = scalarsOf(t, frames)
	}
	var changes []string
	for _, position := range slices.Sorted(maps.Keys(scalars[1])) {
		value := scalars[1][position]
		isZero := slices.Contains([]any{"0", "false", `""`}, value) // A missing field reads as zero too.
		if !isZero && value != scalars[0][position] {
			changes = append(changes, fmt.Sprint(position[1:], ":", value))
		}
	}
	return strings.Join(changes, " ")
}

// limitOf describes the range of a number, or of the length of a string, that the encoder accepts.
// The decoder closes a connection at any other value. The range of an int depends on the platform.
func limitOf(field reflect.Value, encode func() ([]byte, error)) string {
	defer set(field, 1)
	accepts := func(n uint64) bool {
		set(field, n)
		_, err := encode()
		return err == nil
	}
	var high uint64
	switch {
	case field.Kind() == reflect.Bool:
		return ""
	case field.Kind() == reflect.String:
		high = MaxFrame / 16
	case field.Kind() == reflect.Int:
		high = math.MaxInt32
	case field.CanInt():
		high = math.MaxUint64 >> (65 - field.Type().Bits())
	default:
		high = math.MaxUint64 >> (64 - field.Type().Bits())
	}
	for low := uint64(1); low < high && !accepts(high); {
		if middle := high - (high-low)/2; accepts(middle) {
			low = middle
		} else {
			high = middle - 1
		}
	}
	if accepts(0) {
		return fmt.Sprint(", 0 to ", high)
	}
	return fmt.Sprint(", 1 to ", high)
}

// scalarsOf returns the values in a sequence of frames by their positions.
func scalarsOf(t *testing.T, frames []byte) pins.Set {
	var documents []any
	for r := bufio.NewReader(bytes.NewReader(frames)); len(documents) == 0 || r.Buffered() > 0; {
		var document any
		payload, err := ReadPayload(r, nil, MaxFrame)
		if err != nil || msgpack.Unmarshal(payload, &document) != nil {
			t.Fatalf("%x is not a sequence of frames: %v", frames, err)
		}
		documents = append(documents, document)
	}
	scalars := make(pins.Set)
	scalars.Add("", documents)
	return scalars
}
