// Package topic manages topics: mq topic.
package topic

import (
	"github.com/spf13/cobra"

	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/command/redrive"
)

// NewCommand returns mq topic.
func NewCommand(app *cli.App) *cobra.Command {
	return cli.CommandGroup(&cobra.Command{
		Use:   "topic",
		Short: "Manage topics",
	}, newCreate(app), newList(app), newDescribe(app), newAlter(app),
		newAddPartitions(app), newTrim(app), newDelete(app), newCopy(app), redrive.NewCommand(app))
}

// topicConfigs documents --set of create and alter.
const topicConfigs = `
--set changes
  retention.ms            minimum time for which records are kept; default 7 days, -1: unlimited
  retention.bytes         size of a partition above which its oldest records are deleted; -1: unlimited
  max.message.bytes       largest record batch; default 1 MiB, at most 16 MiB
  message.timestamp.type  CreateTime (default), or LogAppendTime: the broker sets timestamps
  cleanup.policy          delete (default), or compact: keep all records, until brokers can compact
  dedup.window.ms         how long the ids of records are remembered; default 600000 (10 minutes)`
