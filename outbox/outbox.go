// Package outbox publishes records if, and only if, a database transaction commits.
//
// Write stores records in a table, inside your transaction. A Relay moves them from the table to
// their topics. The package works with PostgreSQL and SQLite through database/sql, and imports no
// driver. PostgresSchema and SQLiteSchema return the SQL that creates its tables.
//
// A committed record is stored in its topic once, also if the service, the relay or a broker
// crashes, however long it stays down. The main exception: if a relay is suspended while it sends,
// and continues more than the topic's dedup.window.ms after another relay has taken over, one batch
// may be stored twice. Both copies of a record have the same HeaderID.
//
// docs/OUTBOX.md in mq's repository lists all guarantees and limits.
package outbox

import (
	"context"
	"crypto/rand"
	"database/sql"
	_ "embed" // the schemas
	"encoding/json"
	"fmt"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/raftmq/mq"
)

// HeaderID is the header that the relay adds to each record. Its value is a random text that
// identifies the record among those of all outboxes. The relay also sends it as Record.ID.
const HeaderID = "mq-outbox-id"

// MaxRecordBytes limits the size of a record: its key, its value, and its headers with 10 more bytes
// for each. A topic with the default max.message.bytes accepts every record up to this size.
const MaxRecordBytes = 1_000_000

const headerOverhead = 10 // two lengths

var (
	//go:embed schema/postgres.sql
	postgresSchema string
	//go:embed schema/sqlite.sql
	sqliteSchema string
)

// PostgresSchema returns the file schema/postgres.sql: several statements that create the tables
// unless they exist. Do not run them in two sessions at the same time.
func PostgresSchema() string { return postgresSchema }

// SQLiteSchema returns the file schema/sqlite.sql: several statements that create the tables unless
// they exist.
func SQLiteSchema() string { return sqliteSchema }

// Write adds records to the outbox. If tx commits, a Relay sends them. Write contacts no broker.
//
// It uses Topic, which is required, Key, Value, Headers, DeliverAt and Timestamp, whose default is
// the time of the call. A header named HeaderID is replaced. Write neither changes nor keeps the
// records, and is safe for concurrent use.
//
// Errors for which nothing is written: mq.ErrInvalidTopic; mq.ErrRecordTooLarge above MaxRecordBytes;
// mq.ErrInvalidRecord for a nil record, a record with an ID, or a header key that is not UTF-8;
// mq.ErrInvalidRequest for a nil tx. Other errors wrap that of the database. Roll tx back then: it may
// hold some of the records.
func Write(ctx context.Context, tx *sql.Tx, records ...*mq.Record) error {
	if tx == nil {
		return fmt.Errorf("outbox: %w: the transaction is nil", mq.ErrInvalidRequest)
	}
	for i, r := range records {
		if err := checkRecord(r); err != nil {
			return fmt.Errorf("outbox: record %d: %w", i, err)
		}
	}
	for i, r := range records {
		if err := insert(ctx, tx, r); err != nil {
			return fmt.Errorf("outbox: write record %d: %w", i, err)
		}
	}
	return nil
}

func checkRecord(r *mq.Record) error {
	if r == nil {
		return fmt.Errorf("%w: nil", mq.ErrInvalidRecord)
	}
	if _, err := (mq.ProducerConfig{Topic: r.Topic}).Complete(); err != nil || r.Topic == "" {
		return fmt.Errorf("%w: %.64q: want 1 to 249 letters, digits, dots, underscores and hyphens", mq.ErrInvalidTopic, r.Topic)
	}
	if r.ID != "" {
		return fmt.Errorf("%w: ID must be empty, because the relay uses it for the id of the row", mq.ErrInvalidRecord)
	}
	if r.DeliverAt.Year() > 9999 {
		return fmt.Errorf("%w: DeliverAt is in the year %d", mq.ErrInvalidRecord, r.DeliverAt.Year())
	}
	size := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		if !utf8.ValidString(h.Key) {
			return fmt.Errorf("%w: header key %.64q is not UTF-8", mq.ErrInvalidRecord, h.Key)
		}
		size += len(h.Key) + len(h.Value) + headerOverhead
	}
	if size > MaxRecordBytes {
		return fmt.Errorf("%w: %d bytes, the limit is %d", mq.ErrRecordTooLarge, size, MaxRecordBytes)
	}
	return nil
}

// header is an element of the column headers.
type header struct {
	Key   string `json:"key"`
	Value []byte `json:"value"`
}

func insert(ctx context.Context, tx *sql.Tx, r *mq.Record) error {
	headers := []header{}
	for _, h := range r.Headers {
		if h.Key != HeaderID {
			headers = append(headers, header(h))
		}
	}
	if !r.DeliverAt.IsZero() { // as the producer stores it, so the table needs no column
		at := max(r.DeliverAt.Add(time.Millisecond-1).UnixMilli(), 1)
		headers = append(headers, header{mq.HeaderDeliverAt, strconv.AppendInt(nil, at, 10)})
	}
	encoded, err := json.Marshal(headers)
	if err != nil {
		return err
	}
	timestamp := r.Timestamp
	if timestamp.IsZero() {
		timestamp = time.Now()
	}
	// The id is random because row numbers repeat: in other outboxes, after a restore, and in
	// SQLite after a delete.
	_, err = tx.ExecContext(ctx,
		`INSERT INTO mq_outbox (id, topic, key, value, headers, timestamp_ms) VALUES ($1, $2, $3, $4, $5, $6)`,
		rand.Text(), r.Topic, toBlob(r.Key), toBlob(r.Value), string(encoded), timestamp.UnixMilli())
	return err
}
