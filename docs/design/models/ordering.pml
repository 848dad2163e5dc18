// Reports, cuts, items, seals and reads, with failovers of PD and of regions.

#define WRITES       2  // each in one region
#define FAILOVERS    2  // changes of leader, in any groups
#define SEALS        1  // whether regions seal, and PD forgets
#define EARLY_CUTS   0
#define READS        1  // whether a client takes read points
#define SERVED_READS 1  // whether regions serve them
#define ATTEMPTS     0  // of one transaction
#define DIRECT       0  // whether the first is direct
#define LOG          7  // entries of PD; a search that needs more fails
#include "protocol/cluster.pml"

// reaches all_acknowledged_after_all_failovers
// reaches acknowledged_with_failovers_of_both_kinds
// reaches entry_lost
// reaches cut_lost
// reaches deposed_leader_returns
// reaches acknowledged_by_deposed_leader
// reaches applied_by_two_replicas
// reaches cut_of_two_regions
// reaches overlapping_report
// reaches item_only_in_seal
// reaches sealed_before_apply
// reaches read_point_after_failover
// reaches read_waits_for_item
// reaches read_at_new_leader
// reaches read_at_deposed_leader

// off P1_cumulative      breaks Dense
// off P2_interval        breaks Settles
// off P4_repeat          breaks Settles
// off P4_retain          breaks Settles
// off P4_committed_seal  breaks Settles
// off O1_term            breaks Agreed
// off O1_from_seal       breaks Settles
// off O2_unreported      breaks Bounded
// off O2_apply_silent    breaks Settles
// off S1_quorum          breaks Fresh
// off S1_opened          breaks Fresh
// off S2_newest          breaks Fresh
// off S3_watermark       breaks Fresh
// off S3_applied         breaks Fresh
