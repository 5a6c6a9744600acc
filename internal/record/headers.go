package record

import "strconv"

// Headers with a meaning for mq. RecordBatch v2 has no fields for them.
const (
	// HeaderDeliverAt is the time before which queue groups do not deliver the record, as decimal
	// milliseconds since 1970.
	HeaderDeliverAt = "mq-deliver-at"
	// HeaderRedriveGroup names the only group that receives the record.
	HeaderRedriveGroup = "mq-redrive-group"
)

// Header returns the value of the last header with a key, or nil.
func (r *Record) Header(key string) []byte {
	for i := len(r.Headers) - 1; i >= 0; i-- {
		if r.Headers[i].Key == key {
			return r.Headers[i].Value
		}
	}
	return nil
}

// DeliverAt returns the value of HeaderDeliverAt. It is 0 if the header is missing or invalid.
func (r *Record) DeliverAt() int64 {
	text := r.Header(HeaderDeliverAt)
	if text == nil {
		return 0
	}
	ms, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return 0
	}
	return max(ms, 0)
}

// SkippedBy reports whether the record was redriven for another group.
func (r *Record) SkippedBy(group string) bool {
	only := r.Header(HeaderRedriveGroup)
	return len(only) > 0 && group != "" && string(only) != group
}
