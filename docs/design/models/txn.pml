// A transaction that locks first, a write to one of its keys, and a coordinator that dies.

#define WRITES       1
#define FAILOVERS    2
#define SEALS        0
#define EARLY_CUTS   0
#define READS        0
#define SERVED_READS 0
#define ATTEMPTS     1
#define DIRECT       0
#define LOG          7
#include "protocol/cluster.pml"

// reaches all_acknowledged_after_all_failovers
// reaches acknowledged_with_failovers_of_both_kinds
// reaches entry_lost
// reaches cut_lost
// reaches deposed_leader_returns
// reaches commit_after_write
// reaches abort_of_prepared
// reaches late_prepare
// reaches reporter_ahead_of_pd
// reaches granted_again_after_write
// reaches coordinator_dies_between_prepares

// off P2_known_facts     breaks Atomic
// off P2_gap             breaks nothing
// off P3_entries_first   breaks Settles
// off E2_opened          breaks Isolated
// off T1_grant           breaks Isolated
// off T1_number          breaks Isolated
// off T1_earlier_writes  breaks Isolated
// off T1_later_writes    breaks Isolated
// off T2_readers         breaks Isolated
// off T3_last_prepare    breaks Atomic
// off T3_aborted         breaks Atomic
// off T6_ask             breaks Settles
