//! Paginated lists. The server does the searching, filtering and sorting, so that clients fetch only the
//! items they need.

use crate::error::{ApiError, ErrorKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Maximum number of items per page.
pub const MAX_LIMIT: usize = 1000;

/// A page of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}List")]
pub struct List<T> {
    /// The items on this page.
    pub items: Vec<T>,
    /// Cursor to pass as `after` for the next page; null on the last page.
    pub next: Option<String>,
    /// Total number of matching items on all pages.
    pub total: u64,
    /// Version of the cluster map that the list was read from.
    pub revision: u64,
}

/// Filtering, sorting and paging of a list. Any other parameter filters by the field of that name, for
/// example `state=down`. A field that is a list matches if any of its elements does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListQuery {
    /// Maximum number of items to return, 1 to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "number")]
    pub limit: Option<usize>,
    /// Return only items after this cursor, taken from `next` on the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Return only items that contain this text in any field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub q: Option<String>,
    /// Field to sort by. Prefix it with `-` for descending order, as in `-size`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sort: Option<String>,
    /// Field values that items must match.
    #[serde(flatten)]
    #[schemars(skip)]
    pub fields: BTreeMap<String, String>,
}

/// Parses and validates `limit`, which arrives as a string like all query values.
fn number<'d, D: serde::Deserializer<'d>>(d: D) -> Result<Option<usize>, D::Error> {
    let text = String::deserialize(d)?;
    let wrong =
        || serde::de::Error::custom(format!("limit must be a number from 1 to {MAX_LIMIT}, not {text:?}"));
    text.parse().ok().filter(|n| (1..=MAX_LIMIT).contains(n)).map(Some).ok_or_else(wrong)
}

/// An item with its sort keys.
struct Entry<T> {
    item: T,
    sort: Value,
    key: String,
}

impl ListQuery {
    /// Returns the requested page of `all`. `key` identifies each item and defines the default order.
    ///
    /// The items are filtered, sorted, and cut to those after the cursor `self.after`. A `-` before the name of the sort
    /// field reverses the order.
    pub fn page<T: Serialize>(
        &self,
        all: Vec<T>,
        revision: u64,
        key: impl Fn(&T) -> String,
    ) -> Result<List<T>, ApiError> {
        let descending_field = self.sort.as_deref().and_then(|sort| sort.strip_prefix('-'));
        let descends = descending_field.is_some();
        let sort_field = descending_field.or(self.sort.as_deref());
        let needs_fields = sort_field.is_some() || self.q.is_some() || !self.fields.is_empty();

        let mut entries = Vec::new();
        for item in all {
            let mut sort = Value::Null;
            if needs_fields {
                // Items contain only plain fields, so serialisation cannot fail.
                let value = serde_json::to_value(&item).unwrap_or_default();
                if let Some(sort_field) = sort_field {
                    sort = value[sort_field].clone();
                }
                if !self.matches(&value) {
                    continue;
                }
            }
            let key = key(&item);
            entries.push(Entry { item, sort, key });
        }

        let order = |(a, a_key): (&Value, &str), (b, b_key): (&Value, &str)| {
            let by_value = compare(a, b);
            (if descends { by_value.reverse() } else { by_value }).then_with(|| a_key.cmp(b_key))
        };
        entries.sort_by(|a, b| order((&a.sort, &a.key), (&b.sort, &b.key)));
        let total = entries.len() as u64;

        if let Some(after) = &self.after {
            let (sort, key) = read_cursor(after, sort_field.is_some())?;
            entries.retain(|entry| order((&entry.sort, &entry.key), (&sort, &key)) == Ordering::Greater);
        }

        let limit = self.limit.unwrap_or(MAX_LIMIT);
        let has_more = entries.len() > limit;
        entries.truncate(limit);

        // The cursor of the next page is the last item's key, with its sort value if the list is sorted by a field.
        let next = entries.last().filter(|_| has_more).map(|last| match sort_field {
            Some(_) => serde_json::json!([last.sort, last.key]).to_string(),
            None => last.key.clone(),
        });
        Ok(List { items: entries.into_iter().map(|entry| entry.item).collect(), next, total, revision })
    }

    /// Treats an absent field as null. The server has refused the fields that no item can have.
    fn matches(&self, item: &Value) -> bool {
        self.fields.iter().all(|(name, wanted)| has_value(&item[name], wanted))
            && self.q.as_ref().is_none_or(|q| has_text(item, &q.to_lowercase()))
    }
}

fn has_value(field: &Value, wanted: &str) -> bool {
    let elements = field.as_array().into_iter().flatten();
    elements.chain([field]).any(|value| text(value).eq_ignore_ascii_case(wanted))
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), ToOwned::to_owned)
}

fn has_text(value: &Value, wanted: &str) -> bool {
    match value {
        Value::Array(all) => all.iter().any(|one| has_text(one, wanted)),
        Value::Object(all) => all.values().any(|one| has_text(one, wanted)),
        Value::Null | Value::Bool(_) => false,
        other => text(other).to_lowercase().contains(wanted),
    }
}

/// Compares numbers numerically and other values as text. Numbers sort first.
fn compare(a: &Value, b: &Value) -> Ordering {
    match (a.as_f64(), b.as_f64()) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => text(a).cmp(&text(b)),
    }
}

fn read_cursor(text: &str, is_sorted: bool) -> Result<(Value, String), ApiError> {
    if !is_sorted {
        return Ok((Value::Null, text.to_owned()));
    }
    serde_json::from_str(text).map_err(|_| {
        ApiError::new(ErrorKind::Invalid, "`after` is not a valid cursor for this sort order")
            .hint("pass the value of `next` from the previous page")
            .field("after")
    })
}

/// Fetches all pages of a list in sequence.
pub(crate) async fn all<T, F>(mut page: impl FnMut(ListQuery) -> F) -> Result<Vec<T>, ApiError>
where
    F: Future<Output = Result<List<T>, ApiError>>,
{
    let mut items = Vec::new();
    let mut query = ListQuery::default();
    loop {
        let mut list = page(query).await?;
        items.append(&mut list.items);
        match list.next {
            None => return Ok(items),
            after => query = ListQuery { after, ..ListQuery::default() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn query(text: &str) -> ListQuery {
        serde_urlencoded::from_str(text).unwrap()
    }

    #[test]
    fn pages_follow_each_other_and_leave_nothing_out() {
        let all: Vec<String> = ["a", "b", "c", "d", "e"].map(String::from).to_vec();
        let page = |after: Option<&str>| {
            let query = ListQuery { limit: Some(2), after: after.map(String::from), ..ListQuery::default() };
            let list = query.page(all.clone(), 7, Clone::clone).unwrap();
            assert_eq!((list.total, list.revision), (5, 7));
            (list.items.concat(), list.next)
        };
        assert_eq!(page(None), ("ab".into(), Some("b".into())));
        assert_eq!(page(Some("b")), ("cd".into(), Some("d".into())));
        assert_eq!(page(Some("d")), ("e".into(), None));
        assert_eq!(page(Some("e")), (String::new(), None));
    }

    #[test]
    fn lists_are_searched_filtered_and_sorted_page_by_page() {
        let all = || -> Vec<Value> {
            let item = |(name, size, state): (&str, u64, &str)| json!({"name": name, "size": size, "state": state, "tags": [name, "prod"]});
            [("a", 5, "up"), ("b", 40, "down"), ("c", 5, "up"), ("d", 9, "up")].map(item).to_vec()
        };
        let names = |text: &str| {
            let list = query(text).page(all(), 1, |item| item["name"].to_string()).unwrap();
            let names = list.items.iter().filter_map(|item| item["name"].as_str()).collect::<String>();
            (names, list.total, list.next)
        };
        assert_eq!(names("state=up&sort=-size").0, "dac");
        assert_eq!(names("q=OWN"), ("b".into(), 1, None));
        let (first, total, next) = names("sort=-size&limit=2");
        assert_eq!((first.as_str(), total), ("bd", 4));
        let rest = ListQuery { after: next, ..query("sort=-size") };
        let rest = rest.page(all(), 1, |item| item["name"].to_string()).unwrap();
        assert_eq!(rest.items.len(), 2);
        assert_eq!(names("tags=prod").0, "abcd");
        assert_eq!(names("tags=b").0, "b");
        assert_eq!(names("tags=pro").0, "");
        assert!(serde_urlencoded::from_str::<ListQuery>("limit=0").is_err());
    }
}
