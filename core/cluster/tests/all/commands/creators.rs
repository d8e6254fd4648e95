//! Tests for the creators of credentials, and for what happens when a creator leaves.

use super::*;
use holdfast_cluster::{Grant, Role};

const NOW: UnixSeconds = UnixSeconds(5);
const HERS: TokenHash = TokenHash([1; 32]);
const ROOTS: TokenHash = TokenHash([2; 32]);
const SCRIPT: TokenHash = TokenHash([3; 32]);

fn root() -> Creator {
    Creator::named("local-admin", NOW)
}

fn by(person: Person) -> Creator {
    Creator { actor: person.actor(), person: Some(person), ..root() }
}

fn by_script() -> Creator {
    Creator { token: Some(SCRIPT), ..Creator::named("script", NOW) }
}

fn local(map: &ClusterMap, name: &str) -> Person {
    map.people.user_named(name).unwrap().person()
}

fn issue(map: &mut ClusterMap, creator: &Creator, new: NewCredential) {
    ok(map, new.command(map.format, creator.clone()));
}

fn join_token(hash: TokenHash) -> NewCredential {
    NewCredential::JoinToken { hash, expires: UnixSeconds(100) }
}

fn script() -> NewCredential {
    let name = "script".into();
    let token = ApiToken {
        name,
        hash: SCRIPT,
        role: Role::Admin,
        tag: None,
        created: NOW,
        expires: None,
        used: None,
    };
    NewCredential::ApiToken(token.into())
}

fn admin(name: &str) -> NewCredential {
    let roles = vec![(Role::Admin, None), (Role::Admin, Some("lab".into()))];
    NewCredential::User { name: name.into(), password: Some(PasswordHash("hash".into())), roles }
}

fn provider(name: &str) -> NewCredential {
    NewCredential::LoginProvider(LoginProvider { name: name.into(), ..Default::default() }.into())
}

fn group_grant(group: &str) -> NewCredential {
    let grantee = Grantee::ProviderGroup { provider: "corp".into(), group: group.into() };
    NewCredential::Grant(Grant { grantee, role: Role::Admin, tag: None, created: NOW })
}

fn people(command: PeopleCommand) -> AccessCommand {
    AccessCommand::People(command)
}

fn orphans(map: &ClusterMap) -> Vec<Credential> {
    map.credentials()
        .filter(|it| map.creator_of(it).is_some_and(|creator| map.is_orphaned(creator)))
        .collect()
}

/// Returns a cluster with the admin alice (grants 1 and 2), the admins of the group `it` at `corp` (grant 3), and a
/// join token of root.
fn site(format: Format) -> ClusterMap {
    let mut map = ClusterMap { format, ..cluster(1) };
    for new in [admin("alice"), provider("corp"), group_grant("it"), join_token(ROOTS)] {
        issue(&mut map, &root(), new);
    }
    map
}

#[test]
fn a_join_token_ends_with_every_loss_of_its_creators_access() {
    let mut site = site(Format::KNOWN);
    issue(&mut site, &root(), script());
    let alice = by(local(&site, "alice"));
    let groups = ["it".into()].into();
    let eve =
        by(Person::Provided { provider: "corp".into(), subject: "7".into(), user: "eve".into(), groups });
    let reset = PeopleCommand::ResetUser { user: local(&site, "alice"), password: None, remove_totp: true };

    for (creator, change, ends) in [
        (&alice, people(PeopleCommand::RemoveUser { name: "alice".into() }), true),
        (&alice, people(PeopleCommand::RemoveGrant(GrantId(1))), true),
        (&alice, people(PeopleCommand::RemoveGrant(GrantId(2))), false),
        (&alice, people(reset), true),
        (&eve, people(PeopleCommand::RemoveGrant(GrantId(3))), true),
        (&eve, AccessCommand::RemoveLoginProvider { name: "corp".into() }, true),
        (&eve, people(PeopleCommand::RemoveUser { name: "alice".into() }), false),
        (&by_script(), AccessCommand::DeleteApiToken { name: "script".into() }, true),
    ] {
        let mut map = site.clone();
        issue(&mut map, creator, join_token(HERS));
        ok(&mut map, Command::Access(change.clone()));
        assert_eq!(map.check_join_token(HERS, NOW, None).is_err(), ends, "{change:?}");
        assert_eq!(map.check_join_token(ROOTS, NOW, None), Ok(()), "{change:?}");

        // A request that was under way creates nothing either.
        let late = run(&mut map, admin("late").command(Format::KNOWN, creator.clone()));
        assert_eq!(late.is_err(), ends, "{change:?}");
    }
}

#[test]
fn all_that_a_removed_admin_has_created_is_orphaned_even_if_she_used_a_token() {
    let mut map = site(Format::KNOWN);
    issue(&mut map, &root(), admin("bob"));
    let alice = by(local(&map, "alice"));
    let password = PasswordHash("hers".into());
    let reset = NewCredential::Password { user: local(&map, "bob"), password, remove_totp: false };
    let chap =
        NewCredential::Chap { chap: Chap { user: "u".into(), secret: "s".repeat(12) }, disconnect: false };
    for new in [script(), reset, provider("hers"), chap, join_token(HERS), group_grant("it")] {
        issue(&mut map, &alice, new);
    }
    issue(&mut map, &by_script(), admin("carol"));
    let host = new_host("laptop", 2);
    ok(&mut map, Command::Host(HostCommand::Join { hash: HERS, now: NOW, host, is_tie_breaker: false }));

    // A new password of her own does not orphan anything.
    let change_password = |map: &mut ClusterMap, name| {
        let password = Some(PasswordHash("own".into()));
        let change = PeopleCommand::ResetUser { user: local(map, name), password, remove_totp: false };
        ok(map, Command::Access(people(change)));
    };
    change_password(&mut map, "alice");
    assert_eq!(orphans(&map), []);

    // A namesake adopts nothing. The grant of the group `it` existed, so it keeps its creator.
    ok(&mut map, Command::Access(people(PeopleCommand::RemoveUser { name: "alice".into() })));
    issue(&mut map, &root(), admin("alice"));
    let bobs_password = Credential::Password(UserId(2));
    let expected = [
        Credential::ApiToken("script".into()),
        Credential::User(UserId(3)),
        bobs_password.clone(),
        Credential::Grant(GrantId(6)),
        Credential::Grant(GrantId(7)),
        Credential::LoginProvider("hers".into()),
        Credential::Chap,
        Credential::Host(HostId(2)),
    ];
    assert_eq!(orphans(&map), expected);

    change_password(&mut map, "bob");
    assert!(!orphans(&map).contains(&bobs_password));
    assert!(map.creators.keys().cloned().eq(map.credentials()), "no creator outlives its credential");
}

#[test]
fn an_unconfirmed_upgrade_creates_credentials_as_version_0_1_does() {
    assert_eq!(join_token(HERS).command(Format::FIRST, root()).format(), Format::FIRST);
    let map = site(Format::FIRST);
    assert!(map.creators.is_empty());
    assert!(map.credentials().eq(site(Format::KNOWN).credentials()));
}
