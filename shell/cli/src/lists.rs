//! The lists that a `set` command replaces, extends or shortens (docs/design/api.md#grammar).

use crate::failure::Failure;
use crate::output;
use holdfast_api::ApiError;
use holdfast_settings::EditedList;

/// Returns `new`, or else `old`, with `add` and without `remove`. `what` names the list, such as "recipients".
/// Removing an entry that is not there fails, because a misspelt name would otherwise look like a success.
pub fn edited(
    what: &str,
    old: &[String],
    new: Option<Vec<String>>,
    add: &[String],
    remove: &[String],
) -> Result<Vec<String>, Failure> {
    let EditedList { entries, absent } = EditedList::new(old, new, add, remove);
    absent.map_or(Ok(entries), |absent| Err(ApiError::not_among(&absent, what, old).into()))
}

/// Returns a sentence with the entries that a change has removed, after a space. It is empty if there are none.
pub fn removed_text(what: &str, old: &[String], new: &[String]) -> String {
    let removed = Vec::from_iter(old.iter().filter(|entry| !new.contains(entry)).map(String::as_str));
    match removed.is_empty() {
        true => String::new(),
        false => output::printable(&format!(" Removed from the {what}: {}.", removed.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_replaced_extended_or_shortened_and_its_losses_are_named() {
        let list = |text: &str| Vec::from_iter(text.split_terminator(',').map(String::from));
        let old = list("a,b");
        let edit = |new: Option<&str>, add, remove| match edited(
            "VMs",
            &old,
            new.map(list),
            &list(add),
            &list(remove),
        ) {
            Ok(new) => new.concat() + &removed_text("VMs", &old, &new),
            Err(error) => error.to_string(),
        };
        assert_eq!(edit(None, "b,c", ""), "abc");
        assert_eq!(edit(None, "c", "a"), "bc Removed from the VMs: a.");
        assert_eq!(edit(Some("c"), "", ""), "c Removed from the VMs: a, b.");
        assert_eq!(edit(Some(","), "", ""), " Removed from the VMs: a, b.");
        assert_eq!(edit(None, "", "x"), "\"x\" is not among the VMs; they are a, b");
    }
}
