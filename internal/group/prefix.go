package group

import (
	"fmt"
	"strings"

	"github.com/google/uuid"
)

const brokerPrefix = "broker-"

// MemberPrefix returns the prefix for the ids of members in the process of a broker. It contains
// the id of the data directory, which only one process can have open, and a new random part for
// each start of the broker. When a member with a new prefix joins, members with another prefix of
// the same directory must be dead. So their partitions are reassigned without waiting for the end
// of their sessions.
func MemberPrefix(directory string) string {
	return fmt.Sprintf("%s%.8s/%.8s/", brokerPrefix, directory, uuid.NewString())
}

// parsePrefix returns the parts of the prefix of a member id. They are "" if the member was not
// in the process of a broker.
func parsePrefix(id string) (directory, start string) {
	parts := strings.SplitN(id, "/", 3)
	if len(parts) < 3 || !strings.HasPrefix(id, brokerPrefix) {
		return "", ""
	}
	return parts[0], parts[1]
}

// removeDead removes the members that died with an earlier start of the broker of a new
// member. Static members may return, and keep their partitions, unless the new member is a queue member.
func (t *step) removeDead(h *Heartbeat) {
	directory, start := parsePrefix(h.MemberID)
	if directory == "" {
		return
	}
	for other, m := range t.now.Members {
		switch d, s := parsePrefix(other); {
		case d != directory || s == start:
		case m.InstanceID == "" || h.Queue:
			t.remove(other)
		case !m.Away:
			t.setAway(other)
		}
	}
}
