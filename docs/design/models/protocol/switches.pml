// Each switch turns off one clause of the rule that its name begins with. The comment says what happens instead.

#define P1_cumulative       1 // a report counts from its sender's last item, and PD adds the count as it is
#define P2_interval         2 // a report starts at the applied index
#define P2_known_facts      3 // PD takes a prepare again that it has ordered
#define P2_gap              4 // PD takes a report that would leave a gap
#define P3_entries_first    5 // a replica applies an item's decision before its entries
#define P4_repeat           6 // reports are not repeated for a new leader of PD
#define P4_retain           7 // PD forgets an item at once
#define P4_committed_seal   8 // a report includes seals that are not committed
#define O1_term             9 // an item applies to any entry at its index
#define O1_from_seal       10 // items come only from PD
#define O2_unreported      11 // no entry is silent
#define O2_apply_silent    12 // a silent entry waits for an item
#define O2_sealed_first    13 // a silent entry is applied before the items that it seals
#define E2_opened          14 // a leader evaluates before its term's first entry is applied
#define S1_quorum          15 // PD gives a read point without confirming its quorum
#define S1_opened          16 // PD gives a read point before its term's first entry is applied
#define S2_newest          17 // a store knows only of the items that PD still holds
#define S3_watermark       18 // any watermark resolves a replica
#define S3_applied         19 // a replica serves a read before it has applied the newest item
#define Y1_committed_seal  20 // an early part includes seals that are not committed
#define Y2_wait            21 // an early cut is applied as soon as it commits
#define Y2_opening         22 // the first entry of a term keeps an early cut
#define Y3_committed       23 // the proposer keeps a cut that is not committed
#define Y3_term            24 // a report confirms an early part by its index alone
#define Y3_all_parts       25 // the proposer waits only for the first early part
#define Y3_proposer        26 // any replica keeps a cut whose entries are committed
#define Y4_none_behind     27 // the proposer gives up by proposing the next cut
#define Y4_successor       28 // no cut need follow a kept one
#define Y5_give_up         29 // the proposer waits without limit
#define Y5_never_both      30 // the proposer keeps a cut after proposing its drop record
#define Y6_opened          31 // a new leader inquires before its term's first entry has committed
#define Y6_no_timeout      32 // a new leader drops a cut whose fate it does not know
#define Y6_committed_only  33 // a replica responds from entries that are not committed
#define Y6_later_term      34 // a commit in a later term does not show that an entry is lost
#define Y7_wait            35 // a read point does not wait for an undecided cut
#define T1_grant           36 // a leader accepts a prepare without holding its grant
#define T1_number          37 // any grant of its attempt allows a prepare
#define T1_earlier_writes  38 // a lock is granted although a write is not numbered yet
#define T1_later_writes    39 // a write does not wait for a lock
#define T2_readers         40 // a participant that only reads does not prepare
#define T3_last_prepare    41 // the first prepare commits
#define T3_aborted         42 // PD takes a prepare of an attempt that it has aborted
#define T3_forgotten       43 // PD takes a prepare of a forgotten attempt
#define T4_new_id          44 // a second attempt has the first one's id
#define T6_ask             45 // a prepared participant does not ask for an abort
#define T7_compare         46 // a participant of a direct attempt prepares although its compare fails
