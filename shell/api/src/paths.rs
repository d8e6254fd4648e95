//! The objects that the parameters of a path name. The rules for IDs, revisions and absent objects follow from an
//! endpoint's path, so a new endpoint has them without a declaration (docs/design/api.md#paths).

use crate::cluster::ObjectType;
use crate::endpoint::Verb;

/// The prefix with which a path gives an ID in place of a name, as in `/v1/vms/id:17`.
pub const ID_PREFIX: &str = "id:";

/// The objects that have an `id` and a `revision`, each with the word that follows `/v1/` in its path.
const WITH_REVISION: [(&str, ObjectType); 14] = [
    ("alarm-targets", ObjectType::AlarmTarget),
    ("api-tokens", ObjectType::ApiToken),
    ("backup-policies", ObjectType::BackupPolicy),
    ("backup-targets", ObjectType::BackupTarget),
    ("grants", ObjectType::Grant),
    ("hosts", ObjectType::Host),
    ("images", ObjectType::Image),
    ("login-providers", ObjectType::LoginProvider),
    ("networks", ObjectType::Network),
    ("pools", ObjectType::Pool),
    ("rules", ObjectType::Rule),
    ("users", ObjectType::User),
    ("vms", ObjectType::Vm),
    ("volumes", ObjectType::Volume),
];

pub(crate) fn with_revision(word: &str) -> Option<ObjectType> {
    WITH_REVISION.iter().find(|(known, _)| *known == word).map(|(_, what)| *what)
}

/// Returns the word that follows `/v1/` in the path of an object with a revision.
pub(crate) fn collection_of(what: ObjectType) -> Option<&'static str> {
    WITH_REVISION.iter().find(|(_, known)| *known == what).map(|(word, _)| *word)
}

/// Returns the type of object for each parameter of an endpoint's path. `None` stands for anything else, such as a MAC
/// address or an upload.
pub fn parameter_types(path: &str) -> Vec<Option<ObjectType>> {
    let pairs = path.split('/').zip(path.split('/').skip(1));
    let type_of = |(word, parameter)| match (word, parameter) {
        (_, "{vm}") | ("backups", "{name}") => Some(ObjectType::Vm),
        (_, "{volume}") => Some(ObjectType::Volume),
        (_, "{host}") => Some(ObjectType::Host),
        (_, "{task}") => Some(ObjectType::Task),
        ("rehearsals", "{target}") => Some(ObjectType::BackupTarget),
        ("alarms", _) => Some(ObjectType::Alarm),
        ("mutes", _) => Some(ObjectType::Mute),
        ("bin", _) => Some(ObjectType::BinEntry),
        _ => with_revision(word),
    };
    pairs.filter(|(_, part)| part.starts_with('{')).map(type_of).collect()
}

/// Returns the number of words after an object with a revision, if the path begins with one.
fn depth_below_object(path: &str) -> Option<usize> {
    let mut parts = path.strip_prefix("/v1/")?.split('/');
    with_revision(parts.next()?)?;
    parts.next()?.starts_with('{').then(|| parts.count())
}

/// Returns true if the endpoint honours `If-Match`, with the revision of the first object in its path.
pub fn takes_if_match(verb: Verb, path: &str) -> bool {
    verb != Verb::Get && depth_below_object(path).is_some()
}

/// Returns true if the endpoint returns one object, with its revision as `ETag`.
pub fn sends_etag(verb: Verb, path: &str) -> bool {
    verb == Verb::Get && depth_below_object(path) == Some(0)
}
