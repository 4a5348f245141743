use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_millis(750);

/// Drives the retries of one request, with a clock and a budget of its own.
struct Request {
    retry: Retry,
    budget: RetryBudget,
    now: Instant,
}

impl Request {
    fn new(access: Access, addresses: &[&str]) -> Request {
        let now = Instant::now();
        let retry = Retry::new(access, now + TIMEOUT, PATIENCE);
        let mut request = Request { retry, budget: RetryBudget::new(), now };
        request.round(addresses);
        request
    }

    fn round(&mut self, addresses: &[&str]) {
        self.retry.begin_round(addresses.iter().map(|address| (*address).to_owned()).collect());
    }

    fn next(&mut self) -> Step {
        self.retry.next(self.now, 1.0, &mut self.budget)
    }

    /// The next node, and how long it may take.
    fn tries(&mut self) -> (String, Duration) {
        match self.next() {
            Step::Try { address, until, .. } => (address, until - self.now),
            other => panic!("not an attempt: {other:?}"),
        }
    }

    /// Lets the next attempt fail.
    fn fails(&mut self, error: AttemptError) {
        let (address, _) = self.tries();
        self.retry.failed(address, error);
    }

    /// Lets the next attempt time out.
    fn times_out(&mut self) {
        let (address, limit) = self.tries();
        self.now += limit;
        self.retry.failed(address, AttemptError::Unknown("is silent".to_owned()));
    }

    fn pauses(&mut self) -> (Duration, bool) {
        match self.next() {
            Step::Pause { until, refresh } => {
                let pause = until - self.now;
                self.now = until;
                (pause, refresh)
            }
            other => panic!("not a pause: {other:?}"),
        }
    }

    fn gives_up(&mut self) -> ClientError {
        match self.next() {
            Step::GiveUp(error) => error.into_details(),
            other => panic!("not the end: {other:?}"),
        }
    }
}

fn refused() -> AttemptError {
    AttemptError::NotDone("is overloaded".to_owned())
}

fn damaged(address: &str) -> AttemptError {
    AttemptError::Fault(
        ClientError::Internal { address: address.to_owned(), reason: "a record is damaged".to_owned() }.into(),
    )
}

fn quorum_missed() -> AttemptError {
    let quorum = Quorum::of_write(Level::All, Level::Default, ReplicaCount::DEFAULT).unwrap();
    let (acknowledged, replicas) = (Tally::default(), Vec::new());
    let error = ClientError::WriteQuorumNotMet { quorum, acknowledged, replicas };
    AttemptError::MissedQuorum { error, unreached: Vec::new() }
}

/// The error of the read before a delete without context.
fn read_quorum_missed() -> AttemptError {
    let quorum = Quorum::of_read(Level::All, Level::Default, ReplicaCount::DEFAULT).unwrap();
    let (counted, replicas) = (Tally::default(), Vec::new());
    AttemptError::MissedQuorum {
        error: ClientError::ReadQuorumNotMet { quorum, counted, replicas },
        unreached: Vec::new(),
    }
}

fn invalid() -> AttemptError {
    AttemptError::Final(ClientError::Invalid("too many siblings".to_owned()).into())
}

#[test]
fn nodes_are_tried_in_order_and_again_after_pauses_that_double() {
    let mut request = Request::new(Access::Read, &["a:1", "b:1"]);
    for pause in [50, 100, 200, 400, 800, 1_000, 1_000] {
        for expected in ["a:1", "b:1"] {
            let (address, _) = request.tries();
            assert_eq!(address, expected);
            request.retry.failed(address, refused());
        }
        assert_eq!(request.pauses(), (Duration::from_millis(pause), true));
        request.round(&["a:1", "b:1"]);
    }
}

#[test]
fn the_patience_doubles_with_each_silent_node_and_ends_at_the_deadline() {
    let mut request = Request::new(Access::Read, &["a:1", "b:1", "c:1", "d:1"]);
    for expected in [750, 1_500, 2_750] {
        let before = request.now;
        request.times_out();
        assert_eq!(request.now - before, Duration::from_millis(expected));
    }
    let ClientError::DeadlinePassed { tried } = request.gives_up() else { panic!("the deadline has passed") };
    assert_eq!(tried.len(), 3, "no node is tried after the deadline");
}

#[test]
fn after_an_unanswered_attempt_connections_without_a_sign_of_life_are_doubtful() {
    let mut request = Request::new(Access::Read, &["a:1", "b:1", "c:1"]);
    let live_since = |step| match step {
        Step::Try { live_since, .. } => live_since,
        other => panic!("not an attempt: {other:?}"),
    };
    assert_eq!(live_since(request.next()), None);
    request.retry.failed("a:1".to_owned(), refused());
    let began = request.now;
    request.times_out();
    assert_eq!(live_since(request.next()), Some(began + (request.now - began) / 2));
}

#[test]
fn a_pause_past_the_deadline_is_not_made() {
    let mut request = Request::new(Access::Write, &["a:1"]);
    request.now += TIMEOUT - Duration::from_millis(20);
    request.fails(refused());
    assert!(matches!(request.gives_up(), ClientError::Unavailable { tried } if tried.len() == 1));
}

#[test]
fn no_node_is_tried_if_the_deadline_has_already_passed() {
    let mut request = Request::new(Access::Write, &["a:1"]);
    request.now += TIMEOUT;
    assert!(matches!(request.gives_up(), ClientError::Unavailable { tried } if tried.is_empty()));
}

#[test]
fn a_used_up_budget_is_not_reported_as_a_passed_deadline() {
    let without_budget = |access| Request { budget: RetryBudget(0.0), ..Request::new(access, &["a:1", "b:1"]) };
    let mut request = without_budget(Access::Write);
    request.fails(refused());
    assert!(matches!(request.gives_up(), ClientError::RetriesSpent { tried } if tried.len() == 1));
    let mut request = without_budget(Access::Write);
    request.times_out();
    assert!(matches!(request.gives_up(), ClientError::OutcomeUnknown { .. }));
    let mut request = without_budget(Access::Read);
    request.times_out();
    assert!(matches!(request.gives_up(), ClientError::RetriesSpent { .. }), "a read changes nothing");
}

#[test]
fn trying_the_next_node_after_one_that_has_left_is_free() {
    let mut request =
        Request { budget: RetryBudget(0.0), ..Request::new(Access::Write, &["left:1", "left:2", "c:1", "d:1"]) };
    let has_left = starling_proto::data::RequestError::NotServing("it has left".to_owned());
    let (error, _) = crate::attempt::classify(has_left, "left:1");
    request.fails(error.clone());
    request.fails(error);
    request.fails(refused());
    assert!(matches!(request.gives_up(), ClientError::RetriesSpent { tried } if tried.len() == 3));
}

#[test]
fn trying_the_next_node_after_an_unreachable_one_is_free() {
    let mut request =
        Request { budget: RetryBudget(0.0), ..Request::new(Access::Write, &["down:1", "down:2", "c:1", "d:1"]) };
    request.fails(AttemptError::Unreachable("cannot be reached".to_owned()));
    request.fails(AttemptError::Unreachable("cannot be reached".to_owned()));
    request.fails(refused());
    assert!(matches!(request.gives_up(), ClientError::RetriesSpent { tried } if tried.len() == 3));
}

#[test]
fn a_missed_quorum_is_retried_once_after_a_pause() {
    let mut request = Request::new(Access::Write, &["a:1", "b:1"]);
    request.fails(quorum_missed());
    assert_eq!(request.pauses(), (Duration::from_millis(50), false), "b would ask the same replicas");
    request.round(&["a:1", "b:1"]);
    request.fails(quorum_missed());
    assert!(matches!(request.gives_up(), ClientError::WriteQuorumNotMet { .. }));
}

#[test]
fn a_missed_quorum_is_retried_on_another_node() {
    let mut request = Request::new(Access::Read, &["cut off:1", "b:1", "c:1"]);
    request.fails(quorum_missed());
    request.pauses();
    request.round(&["cut off:1", "b:1", "c:1"]);
    let asked: Vec<String> = (0..3).map(|_| request.tries().0).collect();
    assert_eq!(asked, ["b:1", "c:1", "cut off:1"]);
}

#[test]
fn after_a_missed_quorum_an_unreached_replica_is_tried_first() {
    let nodes = ["a:1", "with a:1", "b:1", "c:1"];
    let mut request = Request::new(Access::Read, &nodes);
    let AttemptError::MissedQuorum { error, .. } = read_quorum_missed() else { unreachable!() };
    request.fails(AttemptError::MissedQuorum { error, unreached: vec!["c:1".to_owned(), "b:1".to_owned()] });
    request.pauses();
    request.round(&nodes);
    assert_eq!(request.tries().0, "b:1");
}

#[test]
fn the_error_of_a_missed_quorum_is_kept() {
    let mut request = Request::new(Access::Write, &["a:1", "b:1"]);
    request.fails(quorum_missed());
    request.pauses();
    request.round(&["a:1", "b:1"]);
    request.fails(refused());
    request.now += TIMEOUT;
    assert!(matches!(request.gives_up(), ClientError::WriteQuorumNotMet { .. }));
}

#[test]
fn a_refusal_after_a_timeout_leaves_the_outcome_of_a_write_unknown() {
    let mut request = Request::new(Access::Write, &["a:1", "b:1"]);
    request.times_out();
    request.fails(invalid());
    let ClientError::OutcomeUnknown { reason, tried } = request.gives_up() else { panic!("a may have written") };
    assert!(reason.contains("too many siblings") && tried.len() == 1, "{reason}");
    let mut request = Request::new(Access::Write, &["a:1"]);
    request.fails(quorum_missed());
    request.pauses();
    request.round(&["a:1"]);
    request.fails(invalid());
    assert!(
        matches!(request.gives_up(), ClientError::WriteQuorumNotMet { .. }),
        "this error says which replicas have it"
    );
    let mut request = Request::new(Access::Read, &["a:1", "b:1"]);
    request.times_out();
    request.fails(invalid());
    assert!(matches!(request.gives_up(), ClientError::Invalid(_)), "a read changes nothing");
}

#[test]
fn a_delete_that_misses_its_read_quorum_does_not_hide_an_earlier_uncertain_attempt() {
    let mut request = Request::new(Access::Write, &["a:1"]);
    request.fails(quorum_missed());
    request.pauses();
    request.round(&["a:1"]);
    request.fails(read_quorum_missed());
    assert!(matches!(request.gives_up(), ClientError::WriteQuorumNotMet { .. }));

    let mut request = Request::new(Access::Write, &["a:1", "b:1"]);
    request.times_out();
    request.fails(read_quorum_missed());
    request.now += TIMEOUT;
    assert!(matches!(request.gives_up(), ClientError::OutcomeUnknown { .. }));

    let mut request = Request::new(Access::Write, &["a:1"]);
    request.fails(read_quorum_missed());
    request.pauses();
    request.round(&["a:1"]);
    request.fails(read_quorum_missed());
    assert!(matches!(request.gives_up(), ClientError::ReadQuorumNotMet { .. }), "nothing was written");
}

#[test]
fn an_overloaded_node_is_not_tried_again_before_its_retry_time() {
    let overloaded = |millis| AttemptError::Overloaded { retry_after: Duration::from_millis(millis) };
    let mut request = Request::new(Access::Write, &["a:1", "b:1"]);
    request.fails(overloaded(400));
    request.fails(overloaded(300));
    assert_eq!(request.pauses().0, Duration::from_millis(450), "after the first node is free, with jitter");
    request.round(&["a:1", "b:1"]);
    request.fails(overloaded(10));
    request.fails(refused());
    assert_eq!(request.pauses().0, BACKOFF.pause() * 2, "never shorter than the normal pause");
    request.round(&["a:1"]);
    request.fails(overloaded(700));
    request.now += TIMEOUT;
    let error = request.gives_up();
    assert!(matches!(&error, ClientError::Overloaded { retry_after, .. } if retry_after.as_millis() == 700));
    assert!(error.to_string().starts_with("the cluster is overloaded, try again in 700ms: a:1, b:1"), "{error}");
    let mut request = Request::new(Access::Write, &["a:1", "b:1"]);
    request.times_out();
    request.fails(overloaded(10));
    request.now += TIMEOUT;
    assert!(matches!(request.gives_up(), ClientError::DeadlinePassed { .. }), "a may have written");
}

#[test]
fn only_attempts_that_may_have_been_carried_out_are_uncertain() {
    let mut request = Request::new(Access::Write, &["a:1", "b:1", "c:1", "d:1"]);
    request.fails(refused());
    request.fails(damaged("b:1"));
    assert_eq!(request.retry.uncertain(), 0);
    request.times_out();
    request.fails(quorum_missed());
    assert_eq!(request.retry.uncertain(), 2);
}

#[test]
fn a_fault_is_reported_if_no_other_node_can_help() {
    let mut request = Request::new(Access::Read, &["a:1", "b:1"]);
    request.fails(damaged("a:1"));
    request.fails(damaged("b:1"));
    assert!(matches!(request.gives_up(), ClientError::Internal { address, .. } if address == "b:1"));
    let mut request = Request::new(Access::Write, &["a:1"]);
    request.times_out();
    request.now -= TIMEOUT / 2;
    request.pauses();
    request.round(&["a:1"]);
    request.fails(damaged("a:1"));
    assert!(matches!(request.gives_up(), ClientError::OutcomeUnknown { .. }), "a may have written before");
    let mut request = Request::new(Access::Read, &["a:1", "b:1"]);
    request.fails(damaged("a:1"));
    request.fails(refused());
    request.pauses();
    request.now += TIMEOUT;
    request.round(&["b:1"]);
    assert!(matches!(request.gives_up(), ClientError::Internal { .. }), "b had no time to recover");
}

fn denial() -> ClientError {
    ClientError::Invalid("permission denied: alice may not write `carts`".to_owned())
}

#[test]
fn a_denied_write_was_not_done_unless_an_earlier_attempt_was_unanswered() {
    let mut first = Request::new(Access::Write, &["a", "b"]);
    first.fails(AttemptError::Final(denial().into()));
    assert!(first.gives_up().is_denied());
    let mut second = Request::new(Access::Write, &["a", "b"]);
    second.times_out();
    second.fails(AttemptError::Final(denial().into()));
    let error = second.gives_up();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }) && error.to_string().contains("may not"), "{error}");
}

#[test]
fn after_the_end_of_a_login_the_node_is_tried_once_more_even_without_a_budget() {
    let mut request = Request::new(Access::Write, &["a", "b"]);
    request.budget = RetryBudget(0.0);
    request.fails(AttemptError::LoginEnded(denial()));
    assert_eq!(request.tries().0, "a");
    request.retry.failed("a".to_owned(), AttemptError::LoginEnded(denial()));
    assert!(request.gives_up().is_denied());
}

#[test]
fn a_node_without_a_good_certificate_is_passed_over_and_not_tried_again() {
    let mut request = Request::new(Access::Read, &["a", "b"]);
    request.budget = RetryBudget(0.0);
    request.fails(AttemptError::Insecure(denial()));
    request.fails(AttemptError::Insecure(denial()));
    assert!(request.gives_up().is_denied());
}

#[test]
fn a_timeout_does_not_hide_that_another_node_of_the_region_has_answered() {
    for (answer, health) in [
        (AttemptError::Overloaded { retry_after: PATIENCE }, Some(Health::Serving)),
        (AttemptError::Final(ClientError::Invalid("too many siblings".to_owned()).into()), Some(Health::Serving)),
        (read_quorum_missed(), Some(Health::MissedQuorum)),
        (AttemptError::Unreachable("is down".to_owned()), None),
    ] {
        let mut request = Request::new(Access::Write, &["a", "b"]);
        request.times_out();
        request.fails(answer);
        request.now += TIMEOUT;
        let Step::GiveUp(error) = request.next() else { panic!("the deadline has passed") };
        assert_eq!(error.health, health, "{error}");
    }
}
