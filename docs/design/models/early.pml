// Early cuts that are kept, dropped, or inherited by a new leader, and the read points that wait for them.

#define WRITES       2
#define FAILOVERS    2
#define SEALS        0
#define EARLY_CUTS   2
#define READS        1
#define SERVED_READS 0
#define ATTEMPTS     0
#define DIRECT       0
#define LOG          9
#include "protocol/cluster.pml"

// reaches all_acknowledged_after_all_failovers
// reaches acknowledged_with_failovers_of_both_kinds
// reaches entry_lost
// reaches cut_lost
// reaches deposed_leader_returns
// reaches kept_by_proposer
// reaches kept_by_deposed_proposer
// reaches kept_by_notice
// reaches dropped_although_committed
// reaches dropped_with_one_of_two_parts
// reaches inherited_after_acknowledgement
// reaches inherited_and_dropped
// reaches read_waits_for_early_cut
// reaches read_point_after_failover

// off Y2_wait            breaks Durable
// off Y2_opening         breaks Durable
// off Y3_committed       breaks Fresh
// off Y3_term            breaks Durable
// off Y3_all_parts       breaks Durable
// off Y3_proposer        breaks Agreed
// off Y4_none_behind     breaks Durable
// off Y4_successor       breaks Settles
// off Y5_give_up         breaks Settles
// off Y5_never_both      breaks Agreed
// off Y6_opened          breaks Durable
// off Y6_no_timeout      breaks Agreed
// off Y6_committed_only  breaks Durable
// off Y6_later_term      breaks Settles
// off Y7_wait            breaks Fresh
