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
#define E2_opened          13 // a leader evaluates before its term's first entry is applied
#define S1_quorum          14 // PD gives a read point without confirming its quorum
#define S1_opened          15 // PD gives a read point before its term's first entry is applied
#define S2_newest          16 // a store knows only of the items that PD still holds
#define S3_watermark       17 // any watermark resolves a replica
#define S3_applied         18 // a replica serves a read before it has applied the newest item
#define Y1_committed_seal  19 // an early part includes seals that are not committed
#define Y2_wait            20 // an early cut is applied as soon as it commits
#define Y2_opening         21 // the first entry of a term keeps an early cut
#define Y3_term            22 // a report confirms an early part by its index alone
#define Y3_all_parts       23 // the proposer waits only for the first early part
#define Y3_proposer        24 // any replica keeps a cut whose entries are committed
#define Y4_none_behind     25 // the proposer gives up by proposing the next cut
#define Y4_successor       26 // no cut need follow a kept one
#define Y5_give_up         27 // the proposer waits without limit
#define Y5_never_both      28 // the proposer keeps a cut after proposing its drop record
#define Y6_opened          29 // a new leader inquires before its term's first entry has committed
#define Y6_no_timeout      30 // a new leader drops a cut whose fate it does not know
#define Y6_committed_only  31 // a replica responds from entries that are not committed
#define Y6_later_term      32 // a commit in a later term does not show that an entry is lost
#define Y7_wait            33 // a read point does not wait for an undecided cut
#define T1_grant           34 // a leader accepts a prepare without holding its grant
#define T2_readers         35 // a participant that only reads does not prepare
#define T3_last_prepare    36 // the first prepare commits
#define T3_forgotten       37 // PD takes a prepare of a forgotten attempt
#define T4_new_id          38 // a second attempt has the first one's id
#define T6_ask             39 // a prepared participant does not ask for an abort
#define T7_compare         40 // a participant of a direct attempt prepares although its compare fails
