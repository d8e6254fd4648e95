//! Tests for API tokens, idempotent requests, task results, and commands that are conditional on the map
//! version.

use super::*;

const NOW: UnixSeconds = UnixSeconds(1000);

fn token(name: &str, hash: u8) -> Command {
    let hash = TokenHash([hash; 32]);
    let role = Role::Viewer;
    let token =
        ApiToken { name: name.into(), hash, role, tag: None, created: NOW, expires: None, used: None };
    Command::Access(AccessCommand::CreateApiToken(token.into()))
}

#[test]
fn token_names_are_unique_and_a_deleted_token_is_gone() {
    let mut map = cluster(1);
    ok(&mut map, token("ops", 1));
    ok(&mut map, token("ops", 1));
    assert!(matches!(apply(&mut map, token("ops", 2)), Err(CommandError::NameTaken { .. })));
    ok(&mut map, Command::Access(AccessCommand::ApiTokenUsed { name: "ops".into(), at: UnixSeconds(7200) }));
    assert_eq!(map.api_tokens["ops"].used, Some(UnixSeconds(7200)));
    ok(&mut map, Command::Access(AccessCommand::DeleteApiToken { name: "ops".into() }));
    assert!(apply(&mut map, Command::Access(AccessCommand::DeleteApiToken { name: "ops".into() })).is_err());
}

/// Several attempts send one API request under the same key. Only attempt 1, which began it, may store the answer.
#[test]
fn a_request_is_carried_out_once_and_its_answer_kept_for_a_day() {
    let mut map = cluster(1);
    let key = RequestKey([1; 32]);
    let attempt = |attempt, began| IdempotentRequest {
        request_hash: 5,
        attempt,
        began,
        ..IdempotentRequest::default()
    };
    let begin = |key, request: IdempotentRequest| {
        Command::Access(AccessCommand::BeginRequest { key, request: request.into() })
    };

    ok(&mut map, begin(key, attempt(1, NOW)));
    // A retried proposal has the same attempt ID and is accepted.
    ok(&mut map, begin(key, attempt(1, NOW)));
    assert_eq!(apply(&mut map, begin(key, attempt(2, NOW))), Err(CommandError::RequestKnown));

    let answer = |attempt, body: &str| {
        Command::Access(AccessCommand::EndRequest { key, attempt, status: 200, body: body.into() })
    };
    ok(&mut map, answer(2, "not mine"));
    ok(&mut map, answer(1, "done"));
    assert_eq!(map.requests[&key].response, Some((200, b"done".into())));

    // A day later, any other request evicts the old one.
    let next_day = UnixSeconds(NOW.0 + REQUEST_RETENTION_SECONDS);
    ok(&mut map, begin(RequestKey([2; 32]), attempt(3, next_day)));
    assert!(!map.requests.contains_key(&key));

    ok(&mut map, Command::Access(AccessCommand::ForgetRequest { key: RequestKey([2; 32]), attempt: 3 }));
    assert!(map.requests.is_empty());
}

#[test]
fn commands_based_on_an_outdated_map_version_are_rejected() {
    let mut map = cluster(1);
    let seen = map.version;
    let at = |version| {
        let commands = vec![SingleCommand::Pool(PoolCommand::Create { name: "fast".into() })];
        Command::AtVersion { version, commands }
    };
    ok(&mut map, at(seen));
    let before = map.clone();
    assert_eq!(apply(&mut map, at(seen)), Err(CommandError::MapChanged));
    assert_eq!(map, before);
}

#[test]
fn a_check_task_keeps_its_first_result() {
    let mut map = cluster(1);
    let new = NewTask { actor: Some("ops".into()), ..NewTask::default() };
    ok(
        &mut map,
        Command::Task(TaskCommand::Begin { task: new.into(), work: TaskWork::Check(VolumeId(3)), now: NOW }),
    );
    let task = TaskId(1);
    ok(&mut map, Command::Task(TaskCommand::Done { task, result: "{}".into(), now: NOW }));
    ok(&mut map, Command::Task(TaskCommand::Done { task, result: "another".into(), now: NOW }));
    let task = &map.tasks[&task];
    assert_eq!(
        (task.actor.as_deref(), task.result.as_deref(), task.ended),
        (Some("ops"), Some("{}"), Some(NOW))
    );
}

#[test]
fn only_one_test_of_the_cluster_runs_at_a_time() {
    let mut map = cluster(1);
    let work = TaskWork::TestCluster(TestGuest { image: "tiny".into(), memory: None, uefi: false });
    let begin = Command::Task(TaskCommand::Begin { task: NewTask::default().into(), work, now: NOW });
    ok(&mut map, begin.clone());
    assert_eq!(apply(&mut map, begin.clone()), Err(CommandError::TaskRuns(TaskId(1))));
    ok(&mut map, Command::Task(TaskCommand::End { task: TaskId(1), error: None, now: NOW }));
    ok(&mut map, begin);
}
