//! Finds the parts of an XML document by their local names, because exporters disagree about namespaces.

use crate::Refusal;
use alloc::{collections::BTreeSet, format};
use roxmltree::{Document, ParsingOptions};

/// Maximum number of elements and texts in a document. It bounds memory.
const MAX_NODES: u32 = 200_000;
/// Maximum number of attributes of one element. The parser's effort grows with the square of that number.
const MAX_ATTRIBUTES: usize = 512;
/// Maximum number of different namespace prefixes. The parser's effort grows with the square of that number.
const MAX_PREFIXES: usize = 64;

pub(crate) type Node<'a> = roxmltree::Node<'a, 'a>;

/// Parses a document. A DTD is refused, and with it all entities.
pub(crate) fn parse(text: &str) -> Result<Document<'_>, Refusal> {
    let values = |tag: &str| tag.split('=').filter(|rest| rest.trim_start().starts_with(['"', '\''])).count();
    let prefixes = BTreeSet::from_iter(text.split("xmlns:").skip(1).map(|rest| rest.split('=').next()));
    if prefixes.len() > MAX_PREFIXES || text.split('<').any(|tag| values(tag) > MAX_ATTRIBUTES) {
        return Err(Refusal::malformed("the XML has too many attributes"));
    }
    Document::parse_with_options(text, ParsingOptions { nodes_limit: MAX_NODES, ..ParsingOptions::default() })
        .map_err(|error| Refusal::malformed(format!("the XML is damaged or incomplete: {error}")))
}

pub(crate) fn children<'a>(of: Node<'a>, name: &'a str) -> impl Iterator<Item = Node<'a>> {
    of.children().filter(move |node| node.has_tag_name(name))
}

pub(crate) fn child<'a>(of: Node<'a>, name: &'a str) -> Option<Node<'a>> {
    children(of, name).next()
}

/// Returns the elements called `name` in all children called `section`.
pub(crate) fn entries<'a>(of: Node<'a>, section: &'a str, name: &'a str) -> impl Iterator<Item = Node<'a>> {
    children(of, section).flat_map(move |section| children(section, name))
}

/// Returns the text of a child element, unless it is empty.
pub(crate) fn field<'a>(of: Node<'a>, name: &'a str) -> Option<&'a str> {
    child(of, name)?.text().map(str::trim).filter(|text| !text.is_empty())
}

/// Returns an attribute of the element itself.
pub(crate) fn own<'a>(of: Node<'a>, name: &str) -> Option<&'a str> {
    of.attributes().find(|attribute| attribute.name() == name).map(|attribute| attribute.value())
}

/// Returns an attribute of a child element.
pub(crate) fn attribute<'a>(of: Node<'a>, element: &'a str, name: &str) -> Option<&'a str> {
    own(child(of, element)?, name)
}
