/* A Spin model of the layer above one seal: recovery after a lost store, changes of witnesses,
   state sync and last words. test_seals_model.py runs it; docs/design/consensus.md has the rules.

   test_safety.py shows that one seal is safe if no honest witness forgets a vote. This model checks
   that premise, and so needs neither views nor values. Its two assertions are:

     amnesia     no witness votes on a seal number for which it has lost a vote
     lost seal   no seal is, or becomes, final beyond the end that the last words determine

   Keys 1, 2 and 3 are honest witnesses of the genesis. Key 0 is a Byzantine one: it votes for every
   seal, and reports any seal number. One seal may change the set, replacing 3 by 4, or 2 and 3 by
   4 and 5, and a later one may change it back. Since key 0 joins every quorum, this is also a model
   of three honest witnesses with a majority quorum.

   Three simplifications keep the state space small, and hide no violation:

   - Messages are not modelled. An old report equals that of a witness that has not moved since.
   - A witness that may vote on a seal does so before it commits the seal. It then has more votes
     to lose.
   - At its first start, a witness may vote at once. It has no vote to lose, and waiting equals
     being slow.

   The model omits these rules, which only tests of the real code cover:

   - Of the cases in vote_recovery.py, the unanimous quorum and the sole witness, and so every
     change of the number of witnesses. Also each wait for a claimed seal (seal_claims.py).
   - Of eligibility.TABLE, all rows but NO_WITNESS, LAST_WORD and LOST_VOTES, and the exception
     UNANIMOUS. Also the promotion that a witness judges by its clock.
   - Starts that vote without asking (first_state.py), and old copies of a store.
   - Crashes between two writes: each step is atomic.
   - Liveness. */

/* ---------------------------------------------------------------- the network and its faults */

#ifndef SEALS
#define SEALS 5  /* the highest seal number */
#endif
#ifndef LOSSES
#define LOSSES 1  /* how often a store is lost */
#endif
#ifndef STOPS
#define STOPS 0  /* how many witnesses may sign their last words */
#endif
#ifndef REJOIN
#define REJOIN 1  /* whether a start after a lost store has `rejoin` */
#endif
#ifndef EARLY_LOSS
#define EARLY_LOSS 1  /* whether a store may be lost while key 1, 2 or 3 has no seal */
#endif
#ifndef SYNC
#define SYNC 0  /* whether a witness that abstains may skip seals by state sync */
#endif
#ifndef CHANGE_BACK
#define CHANGE_BACK 0  /* whether a second change restores the first set */
#endif

#define QUORUM 3

/* ---------------------------------------------------------------- the rules

   The defaults are the real rules. Any lower value seeds a bug. */

#ifndef MARGIN
#define MARGIN 3  /* a witness that recovers at seal m votes again from seal m + MARGIN on */
#endif
#ifndef REPORTS
#define REPORTS QUORUM  /* how many other witnesses must report no seal beyond m */
#endif
#ifndef REPORTS_COMPLETE
#define REPORTS_COMPLETE 1  /* a report counts only if the reporter's own votes are complete */
#endif
#ifndef ASK_AGAIN
#define ASK_AGAIN 1  /* a witness that abstains needs new reports after a change of witnesses */
#endif
#ifndef SYNC_ASKS_AGAIN
#define SYNC_ASKS_AGAIN 1  /* also if it skips seal m + 1, and the checkpoint has another set */
#endif
#ifndef SYNC_MARGIN
#define SYNC_MARGIN 2  /* if checkpoint c has the same set, it votes from seal c + SYNC_MARGIN on */
#endif
#ifndef WORDS
#define WORDS 2  /* how many last words a continuation needs: n - q + 1 */
#endif
#ifndef WORDS_OF_NEW_SET
#define WORDS_OF_NEW_SET 1  /* if the last seal changes the set, the new set's are needed too */
#endif
#ifndef WORDS_COMPLETE
#define WORDS_COMPLETE 1  /* only a witness whose votes are complete signs a last word */
#endif

/* ---------------------------------------------------------------- state

   A set of keys is a bit mask. */

#define NEVER 99
#define key(w) (1 << (w))
#define has(set, w) (((set) >> (w)) & 1)
#define count(is, x) (is(x, 0) + is(x, 1) + is(x, 2) + is(x, 3) + is(x, 4) + is(x, 5))
#define size(set) count(has, set)
#define FIRST_SET (key(0) | key(1) | key(2) | key(3))

byte change;      /* the seal that changes the witnesses, or 0 */
byte second_set;  /* the witnesses after that seal */
byte back;        /* the seal that restores the first set, or NEVER */
byte final;       /* the latest seal with a quorum of votes */
byte losses;      /* how many stores were lost */
byte stopped;     /* the keys that have signed their last words */

byte sealed[6];          /* by key: the latest seal in its store */
byte votes_from[6] = 1;  /* by key: the first seal number on which it may vote */
byte voted;              /* the keys whose stores hold a vote for their next seal */
byte highest_vote[6];    /* by key: the highest number that it ever voted on; survives a loss */

hidden byte other, rank, last_seal;  /* scratch variables of check_last_words */

#define witnesses(s) ((change && (s) > change && (s) <= back) -> second_set : FIRST_SET)
#define next(w) (sealed[w] + 1)
#define is_running(w) (!has(stopped, w))
#define is_witness(w) has(witnesses(next(w)), w)
#define is_complete(w) (votes_from[w] <= next(w))
#define may_vote(w) (is_witness(w) && is_complete(w) && !has(voted, w) && next(w) <= SEALS)
#define has_cast(s, w) (has(witnesses(s), w) && (w == 0 || highest_vote[w] == s))
#define has_state(w) (sealed[w] > 0 || has(voted, w))
#define all_have_seals (sealed[1] > 0 && sealed[2] > 0 && sealed[3] > 0)

/* A new key skips the seals before its admission, and a removed key follows only if it returns. */
#define is_joining(w) (!has(FIRST_SET, w) && has(second_set, w) && sealed[w] < change)
#define to_commit(w) (is_joining(w) -> change : next(w))
#define follows(w) (is_witness(w) || is_joining(w) || (back < NEVER && has(FIRST_SET, w)))
#define may_commit(w) (follows(w) && to_commit(w) <= final && !may_vote(w))

/* Whether key j can report to w that it has no later seal, and whether w counts that report. */
#define reports(w, j) (j != w && has(witnesses(next(w)), j) && (j == 0 || sealed[j] <= sealed[w]))
#define vouches(w, j) (reports(w, j) && (j == 0 || is_complete(j) || !REPORTS_COMPLETE))
#define is_recovering(w) (is_witness(w) && votes_from[w] == NEVER)

/* ---------------------------------------------------------------- behaviour */

init {
  atomic {
    select(change : 0 .. SEALS - 1);
    if
    :: change == 0
    :: change > 0 -> second_set = key(0) | key(1) | key(2) | key(4)
    :: change > 0 -> second_set = key(0) | key(1) | key(4) | key(5)
    fi;
    if
    :: CHANGE_BACK && change > 0 && change < SEALS - 1 -> select(back : change + 1 .. SEALS - 1)
    :: else -> back = NEVER
    fi;
    run honest(1); run honest(2); run honest(3); run honest(4); run honest(5)
  }
}

/* The last words end the network at the latest seal that one of them holds or has voted for. If
   there are enough of them for a continuation, no later seal may be final. */
inline check_last_words() {
  rank = 0;  /* twice the latest seal, plus 1 with a vote for the next */
  for (other : 1 .. 5) {
    if
    :: has(stopped, other) && 2 * sealed[other] + has(voted, other) > rank ->
       rank = 2 * sealed[other] + has(voted, other)
    :: else
    fi
  }
  last_seal = (rank + 1) / 2;
  if
  :: size(stopped & witnesses(rank / 2 + 1)) >= WORDS &&
     (size(stopped & witnesses(last_seal + 1)) >= WORDS || !WORDS_OF_NEW_SET) ->
     assert(final <= last_seal)  /* lost seal */
  :: else
  fi
}

/* Install the checkpoint of seal c. */
inline skip_to(c) {
  if
  :: votes_from[w] < NEVER && next(w) + 1 < votes_from[w] ->
     if
     :: witnesses(c + 1) == witnesses(next(w)) -> votes_from[w] = c + SYNC_MARGIN
     :: else ->
        votes_from[w] = ((SYNC_ASKS_AGAIN || c + 1 < votes_from[w]) -> NEVER : votes_from[w])
     fi
  :: else
  fi;
  sealed[w] = c
}

proctype honest(byte w) {
  byte checkpoint;
  do
  :: d_step {  /* Vote on the next seal. */
       is_running(w) && may_vote(w) ->
       assert(highest_vote[w] <= sealed[w]);  /* amnesia */
       highest_vote[w] = next(w);
       voted = voted | key(w);
       if
       :: count(has_cast, final + 1) >= QUORUM -> final++
       :: else
       fi;
       check_last_words()
     }
  :: d_step {  /* Commit a final seal. */
       is_running(w) && may_commit(w) ->
       sealed[w] = to_commit(w);
       voted = voted & ~key(w);
       if
       :: ASK_AGAIN && (sealed[w] == change || sealed[w] == back) && !is_complete(w) ->
          votes_from[w] = NEVER
       :: else
       fi
     }
  :: atomic {  /* State sync. Skipping one seal equals committing it. */
       SYNC && is_running(w) && is_witness(w) && !is_complete(w) && next(w) < final ->
       checkpoint = next(w) + 1;
       do
       :: checkpoint < final -> checkpoint++
       :: break
       od;
       skip_to(checkpoint);
       checkpoint = 0
     }
  :: d_step {  /* Lose the store, and start again with an empty one. */
       is_running(w) && losses < LOSSES && has_state(w) && (EARLY_LOSS || all_have_seals) ->
       losses++;
       sealed[w] = 0;
       voted = voted & ~key(w);
       votes_from[w] = NEVER
     }
  :: d_step {  /* Recover: the reports bound the numbers of the lost votes. */
       is_running(w) && is_recovering(w) && count(vouches, w) >= REPORTS ->
       votes_from[w] = sealed[w] + MARGIN
     }
  :: d_step {  /* Take the network for new. Its witnesses are all empty, so every report counts. */
       is_running(w) && is_recovering(w) && !REJOIN && sealed[w] == 0 &&
       count(reports, w) >= QUORUM - 1 ->
       votes_from[w] = 1
     }
  :: d_step {  /* Sign the last word, and stop. */
       is_running(w) && is_witness(w) && size(stopped) < STOPS &&
       (is_complete(w) || !WORDS_COMPLETE) ->
       stopped = stopped | key(w);
       check_last_words()
     }
  od
}
