package redis

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// Limits of one command.
const (
	maxWords        = 255
	maxCommandBytes = 24 << 10 // the longest script, and its arguments
	bufferBytes     = 1 << 10  // and so of a line
)

// A reply is nil, an int64, a string, an []any of replies, an error, or one of these.
type (
	status string
	pairs  []any // a map: keys and values in turn
)

const ok = status("OK")

// replyError is an error in the words that Redis clients look for: it begins with a code.
type replyError string

// Error returns the words.
func (e replyError) Error() string { return string(e) }

func errorf(format string, args ...any) error { return replyError(fmt.Sprintf(format, args...)) }

const (
	errSyntax     = replyError("ERR syntax error")
	errNotInteger = replyError("ERR value is not an integer or out of range")
)

func errProtocol() error {
	return errorf("ERR Protocol error: a command is an array of at most %d strings and %d bytes", maxWords, maxCommandBytes)
}

// readCommand reads an array of strings, or a line of words as people type it. After an error the connection is of no use.
func readCommand(r *bufio.Reader) ([]string, error) {
	line, err := readLine(r)
	if err != nil || !strings.HasPrefix(line, "*") {
		return strings.Fields(line), err
	}
	count, valid := size(line, "*", maxWords)
	if !valid {
		return nil, errProtocol()
	}
	words, room := make([]string, count), maxCommandBytes
	for i := range words {
		if line, err = readLine(r); err != nil {
			return nil, err
		}
		n, valid := size(line, "$", room)
		if !valid {
			return nil, errProtocol()
		}
		word := make([]byte, n+2)
		if _, err := io.ReadFull(r, word); err != nil {
			return nil, err
		}
		if string(word[n:]) != "\r\n" {
			return nil, errProtocol()
		}
		words[i], room = string(word[:n]), room-n
	}
	return words, nil
}

func readLine(r *bufio.Reader) (string, error) {
	line, err := r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		err = errProtocol()
	}
	return strings.TrimRight(string(line), "\r\n"), err
}

func size(line, mark string, most int) (int, bool) {
	digits, marked := strings.CutPrefix(line, mark)
	n, err := strconv.Atoi(digits)
	return n, marked && err == nil && n >= 0 && n <= most
}

// writeReply writes in RESP2 or RESP3. Errors show when w is flushed.
func writeReply(w *bufio.Writer, reply any, resp3 bool) {
	var items []any
	switch r := reply.(type) {
	case nil:
		if resp3 {
			fmt.Fprint(w, "_\r\n")
		} else {
			fmt.Fprint(w, "$-1\r\n")
		}
	case int64:
		fmt.Fprintf(w, ":%d\r\n", r)
	case string:
		fmt.Fprintf(w, "$%d\r\n%s\r\n", len(r), r)
	case status:
		fmt.Fprintf(w, "+%s\r\n", oneLine(string(r)))
	case error:
		fmt.Fprintf(w, "-%s\r\n", oneLine(r.Error()))
	case []any:
		items = r
		fmt.Fprintf(w, "*%d\r\n", len(r))
	case pairs:
		if items = r; resp3 {
			fmt.Fprintf(w, "%%%d\r\n", len(r)/2)
		} else {
			fmt.Fprintf(w, "*%d\r\n", len(r))
		}
	}
	for _, item := range items {
		writeReply(w, item, resp3)
	}
}

// oneLine keeps what a client has sent from looking like a second reply.
func oneLine(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, "\r", " "), "\n", " ")
}

func oneIf(yes bool) int64 {
	if yes {
		return 1
	}
	return 0
}
