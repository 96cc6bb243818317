package sim

// eventKind is the kind of a simulator event.
type eventKind uint8

const (
	eventDo      eventKind = iota // Call the function do.
	eventDeliver                  // Deliver the message in slot arg to the process who.
	eventWake                     // Tick the process who.
)

// event is something that is scheduled to happen.
type event struct {
	at   moment
	seq  uint64 // Simultaneous events happen in the order in which they were added.
	kind eventKind
	who  int32
	arg  int32
	do   func()
}

// events is a binary heap. It avoids container/heap because it dominates the run time.
type events struct {
	heap []event
	seq  uint64
}

func (q *events) put(e event) {
	q.seq++
	e.seq = q.seq
	q.heap = append(q.heap, e)
	h := q.heap
	i := len(h) - 1
	for i > 0 {
		up := (i - 1) / 2
		if !e.before(&h[up]) {
			break
		}
		h[i] = h[up]
		i = up
	}
	h[i] = e
}

func (e *event) before(o *event) bool {
	if e.at != o.at {
		return e.at < o.at
	}
	return e.seq < o.seq
}

// take removes and returns the first event. It returns false if there is none.
func (q *events) take() (event, bool) {
	if len(q.heap) == 0 {
		return event{}, false
	}
	h := q.heap
	first := h[0]
	last := len(h) - 1
	e := h[last]
	h[last] = event{}
	h = h[:last]
	q.heap = h
	i := 0
	for {
		child := 2*i + 1
		if child >= last {
			break
		}
		if child+1 < last && h[child+1].before(&h[child]) {
			child++
		}
		if !h[child].before(&e) {
			break
		}
		h[i] = h[child]
		i = child
	}
	if last > 0 {
		h[i] = e
	}
	return first, true
}
