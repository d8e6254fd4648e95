//! Tests for users and grants.

use super::*;
use holdfast_cluster::{Grant, Role};

fn people(command: PeopleCommand) -> Command {
    Command::Access(AccessCommand::People(command))
}

fn add(name: &str, tag: &str) -> Command {
    let roles = vec![(Role::Viewer, None), (Role::Admin, Some(tag.into()))];
    let password = Some(PasswordHash("hash".into()));
    people(PeopleCommand::AddUser { name: name.into(), password, roles, now: UnixSeconds(1) })
}

fn with_bob() -> (ClusterMap, Person) {
    let mut map = cluster(3);
    ok(&mut map, add("bob", "lab"));
    let bob = map.people.user_named("bob").unwrap().person();
    let totp = Totp { secret: vec![1], used_steps: vec![], recovery_codes: [TokenHash([1; 32])].into() };
    ok(&mut map, people(PeopleCommand::SetTotp { user: bob.clone(), session: Some(7), totp: Some(totp) }));
    assert_eq!(map.people.held_by(&map.people.person_in_session(&bob, 8)), None);
    let bob = map.people.person_in_session(&bob, 7);
    (map, bob)
}

#[test]
fn neither_a_new_grant_nor_a_new_user_of_the_same_name_revives_a_session() {
    let (mut map, bob) = with_bob();
    let held = map.people.held_by(&bob).unwrap();
    let first = Grant::clone(&map.people.grants[&GrantId(1)]);
    ok(&mut map, people(PeopleCommand::AddGrant(Grant { role: Role::Operator, ..first.clone() })));
    assert!(map.people.still_holds(&bob, held));
    assert_eq!(map.people.rights_of(&bob, Role::Admin).cluster_role(), Some(Role::Operator));
    assert_eq!(map.people.rights_of(&bob, Role::Viewer), Role::Viewer.into());
    ok(&mut map, people(PeopleCommand::RemoveGrant(GrantId(1))));
    ok(&mut map, people(PeopleCommand::AddGrant(first.clone())));
    assert!(!map.people.still_holds(&bob, held));
    ok(&mut map, people(PeopleCommand::RemoveUser { name: "bob".into() }));
    ok(&mut map, add("bob", "shop"));
    assert_eq!(map.people.held_by(&bob), None);
    assert!(map.people.grants.values().all(|it| it.grantee == Grantee::User(UserId(2))));
    refused(&mut map, people(PeopleCommand::AddGrant(first)));
}

#[test]
fn a_refused_user_leaves_no_grant_behind() {
    let (mut map, _) = with_bob();
    for (name, tag) in [("bob", "lab"), ("admin", "lab"), ("corp:eve", "lab"), ("eve", "no tag")] {
        refused(&mut map, add(name, tag));
    }
    assert_eq!(map.people.grants.len(), 2);
}

#[test]
fn a_code_works_once_and_a_clock_that_was_ahead_blocks_no_later_code() {
    let (mut map, bob) = with_bob();
    for code in [OneTimeCode::Step(90_000), OneTimeCode::Step(7), OneTimeCode::Recovery(TokenHash([1; 32]))] {
        let spend = people(PeopleCommand::UseCode { user: bob.clone(), code });
        ok(&mut map, spend.clone());
        assert_eq!(apply(&mut map, spend), Err(CommandError::CodeUsed));
    }
}

#[test]
fn shutting_an_intruder_out_removes_all_secrets_and_a_late_change_restores_none() {
    let ways: [fn(&mut ClusterMap); 2] = [
        |map| _ = ok(map, Command::Access(AccessCommand::DeleteAllApiTokens)),
        |map| {
            _ = ok(
                map,
                Command::Host(HostCommand::Expel {
                    host: HostId(3),
                    accept_loss: false,
                    now: UnixSeconds(2),
                }),
            )
        },
    ];
    for shut_out in ways {
        let (mut map, user) = with_bob();
        shut_out(&mut map);
        assert_eq!(map.people.held_by(&map.people.person_in_session(&user, 7)), None);
        let password = Some(PasswordHash("other".into()));
        refused(&mut map, people(PeopleCommand::ResetUser { user, password, remove_totp: false }));
        assert!(map.people.users.values().all(|it| it.password.is_none() && it.totp.is_none()));
    }
}

#[test]
fn a_required_second_factor_concerns_only_local_users_who_lack_one() {
    let (mut map, bob) = with_bob();
    ok(&mut map, add("carol", "lab"));
    let carol = map.people.user_named("carol").unwrap().person();
    let dave = Person::Provided {
        provider: "corp".into(),
        subject: "7".into(),
        user: "dave".into(),
        groups: [].into(),
    };
    assert!(!map.people.must_enrol(&carol));

    ok(&mut map, people(PeopleCommand::RequireTotp(true)));
    assert_eq!([&bob, &carol, &dave].map(|it| map.people.must_enrol(it)), [false, true, false]);
    ok(&mut map, people(PeopleCommand::SetTotp { user: bob.clone(), session: None, totp: None }));
    assert!(map.people.must_enrol(&bob));
}
