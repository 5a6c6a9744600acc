// Package produce sends records from files and stdin: mq produce.
package produce

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/csv"
	"github.com/raftmq/mq/cmd/mq/internal/format"
	"github.com/raftmq/mq/cmd/mq/internal/jsonl"
)

type flags struct {
	input, format string
	columns       []string
	key, null, id string
	headers       []string
	partition     int32
	rate          int
	delay         time.Duration
	quiet         bool
}

// NewCommand returns mq produce.
func NewCommand(app *cli.App) *cobra.Command {
	var flags flags
	var acks mq.Acks
	var codec mq.Compression
	cmd := &cobra.Command{
		Use:   "produce TOPIC [FILE...]",
		Short: "Send records from stdin or files",
		Long: `Send records from stdin or files, then wait until all are acknowledged.

--input lines   each line, without its newline, is a value (the default)
        json    JSON lines, as mq consume writes them: key, value, headers, partition,
                timestamp, deliver_at; key_b64 and value_b64 for binary data
        csv     columns key, value, partition, timestamp, header.NAME and - (ignored),
                named by the first row or by --columns
        raw     each file is one value

--format reads what mq consume --format prints. A key or value needs its length
before it or text after it. Headers need their number before them.
  '%k\t%v\n'                                     a key and a value per line
  '%p %d %w %K %V %H %k%v%h{%K %V %k%v}\n'       all fields, also binary data

The partition of a record is that in the input, else that of its key, else any. If
a broker is down, the command retries for up to two minutes per record. The first
ctrl-C stops reading and sends the records read so far, the second exits immediately.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.ExactArgs("TOPIC")(cmd, args)
			}
			return nil
		},
		ValidArgsFunction: app.CompleteTopicAndFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := app.LoadConfig()
			if err != nil {
				return err
			}
			set := cmd.Flags().Changed
			opt := Options{cfg: f.Producer, rate: flags.rate, quiet: flags.quiet}
			opt.cfg.Topic = args[0]
			if set("acks") {
				opt.cfg.Acks = acks
			}
			if set("compression") {
				opt.cfg.Compression = codec
			}
			if opt.in, err = flags.newInput(set, args[1:]); err != nil {
				return cli.UsageError(err)
			}
			if opt.edit, err = flags.editor(set); err != nil {
				return cli.UsageError(err)
			}
			switch {
			case !set("partition"):
				opt.cfg.Partitioner = KeepPartition{opt.cfg.Partitioner}
			case flags.partition >= 0:
				opt.cfg.Partitioner = mq.FixedPartition(flags.partition)
			case flags.partition < -1:
				return cli.UsageError(fmt.Errorf("--partition %d: want 0 or more, or -1", flags.partition))
			default:
				opt.cfg.Partitioner = nil
			}
			return Run(cmd.Context(), app, f.Client, opt)
		},
	}
	fs := cmd.Flags()
	fs.StringVarP(&flags.input, "input", "i", "lines", "what the input is: lines, json, csv or raw")
	fs.StringVarP(&flags.format, "format", "f", "", "`pattern` that describes each record in the input, or json")
	fs.StringSliceVar(&flags.columns, "columns", nil, "names of the CSV columns, if the first row does not have them")
	fs.StringVarP(&flags.key, "key", "k", "", "`key` for records without one")
	fs.StringVar(&flags.id, "id", "", "`id` that makes it safe to repeat the command; further records get ID#2, ID#3 and so on")
	fs.StringArrayVarP(&flags.headers, "header", "H", nil, "`name=value` to add to each record's headers; may be repeated")
	fs.StringVar(&flags.null, "null", "", "`text` that stands for null as a key or value; '' makes empty ones null")
	fs.Int32VarP(&flags.partition, "partition", "p", 0, "send all records to this partition; -1: ignore partitions in the input")
	fs.DurationVar(&flags.delay, "delay", 0, "`duration` after which queue groups deliver each record; other consumers do not wait")
	fs.IntVar(&flags.rate, "rate", 0, "maximum number of records per second")
	fs.BoolVarP(&flags.quiet, "quiet", "q", false, "no progress and no summary, only errors")
	fs.TextVar(&acks, "acks", mq.AcksAll, "when a record counts as sent: all, leader or none")
	fs.TextVarP(&codec, "compression", "z", mq.CompressionNone, "none, gzip, snappy, lz4 or zstd")
	return cmd
}

// newInput returns the input that the flags describe.
func (f *flags) newInput(set func(flag string) bool, files []string) (*input, error) {
	if len(files) == 0 {
		files = []string{"-"}
	}
	in := &input{files: files, unit: "record"}
	form := f.input
	switch {
	case set("format") && set("input"):
		return nil, errors.New("--format and --input can't both say what the input is")
	case f.format == "json": // as for mq consume
		form = "json"
	case set("format"):
		form = ""
	}
	switch {
	case set("columns") && form != "csv":
		return nil, errors.New("--columns is for --input csv")
	case set("null") && form == "json":
		return nil, errors.New("--null is not for JSON, where null is null")
	}
	switch form {
	case "":
		pattern, err := format.ParseReader(f.format)
		if err != nil {
			return nil, err
		}
		in.read = pattern.Read
	case "lines":
		in.read, in.unit = readLines, "line"
	case "json":
		in.read = jsonl.Read
	case "raw":
		in.read = readRaw
	case "csv":
		var cols csv.Columns // nil: the first row names them
		if set("columns") {
			var err error
			if cols, err = csv.ParseColumns(f.columns); err != nil {
				return nil, fmt.Errorf("--columns: %w", err)
			}
		}
		in.read = func(r io.Reader) iter.Seq2[*mq.Record, error] { return csv.Read(r, cols) }
	default:
		return nil, fmt.Errorf("no --input %s; there are lines, json, csv and raw", form)
	}
	return in, nil
}

// editor returns the changes that the flags make to each record.
func (f *flags) editor(set func(flag string) bool) (func(*mq.Record), error) {
	var headers []mq.Header
	for _, h := range f.headers {
		key, value, ok := strings.Cut(h, "=")
		if !ok {
			return nil, fmt.Errorf("--header %q: want name=value", h)
		}
		headers = append(headers, mq.Header{Key: key, Value: []byte(value)})
	}
	if f.rate < 0 {
		return nil, fmt.Errorf("--rate %d is negative", f.rate)
	}
	if f.delay < 0 {
		return nil, fmt.Errorf("--delay %v is negative", f.delay)
	}
	if set("id") && f.id == "" {
		return nil, errors.New("--id is empty")
	}
	count := 0
	hasKey, hasNull := set("key"), set("null")
	unless := func(b []byte) []byte {
		if hasNull && string(b) == f.null {
			return nil
		}
		return b
	}
	return func(r *mq.Record) {
		r.Topic = "" // JSON input has the topic it was read from
		r.Key, r.Value = unless(r.Key), unless(r.Value)
		for i := range r.Headers {
			r.Headers[i].Value = unless(r.Headers[i].Value)
		}
		if hasKey && r.Key == nil {
			r.Key = []byte(f.key)
		}
		r.Headers = append(r.Headers, headers...)
		if f.delay > 0 {
			r.DeliverAt = time.Now().Add(f.delay)
		}
		r.ID = f.id
		if count++; f.id != "" && count > 1 {
			r.ID = fmt.Sprintf("%s#%d", f.id, count)
		}
	}, nil
}
