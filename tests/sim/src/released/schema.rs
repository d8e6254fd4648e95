//! Reads and writes postcard by a list of types, as `tests/samples/*/types.txt` has it. With the list of a release,
//! this stands in for that release's decoder.

use std::collections::BTreeMap;

/// The encoding of a type, with all that it contains.
#[derive(Clone, Debug)]
pub enum Shape {
    Byte,
    Varint,
    Text,
    /// A type whose decoder checks its value, with a value that passes.
    Checked(Box<Shape>, Vec<u8>),
    List(Box<Shape>),
    /// A struct, a tuple or an array.
    Record(Vec<Shape>),
    /// An enum or an option, with its name and its variants.
    Choice(String, Vec<Shape>),
    /// A record that is encoded with its length, so that it can gain fields. The string is its name.
    Growing(String, Box<Shape>),
}

/// The definitions of one format's types.
pub struct Schema<'a> {
    /// The lines of each type, by its name and its crate.
    types: BTreeMap<(&'a str, &'a str), Vec<&'a str>>,
}

/// The place where a type is mentioned.
#[derive(Clone, Copy)]
struct Scope<'a> {
    package: &'a str,
    /// The argument of the generic type that mentions it.
    argument: Option<&'a Shape>,
}

impl<'a> Schema<'a> {
    /// Reads the paragraphs of `text` that belong to `format`, such as `map`.
    pub fn new(text: &'a str, format: &str) -> Self {
        let mut types = BTreeMap::new();
        for paragraph in text.split("\n\n") {
            let mut lines = paragraph.lines().map(str::trim);
            let heading = Vec::from_iter(lines.next().unwrap_or_default().split([' ', ',']));
            if heading[0] == format {
                types.insert((heading[2], heading[1]), lines.collect());
            }
        }
        Self { types }
    }

    /// Returns the shape of a type, given as in Rust.
    pub fn shape(&self, kind: &str) -> Shape {
        self.resolve(kind, Scope { package: "", argument: None })
    }

    /// Returns the shape in which the Rust type named `kind` is encoded. `scope` supplies the package for looking up
    /// names, and the argument of the generic parameter `B`.
    fn resolve(&self, kind: &str, scope: Scope<'_>) -> Shape {
        if let Some(array) = enclosed(kind, "[", "]") {
            let (element, length) = array.rsplit_once("; ").expect("an array has a length");
            let length = length.parse().expect("the length of an array is a number");
            return Shape::Record(vec![self.resolve(element, scope); length]);
        }

        // The map's crate has a `Subject` of its own, but an alarm's code comes with an alarm's subject.
        let scope = if kind == "(Code, Subject)" { Scope { package: "core/alarm", ..scope } } else { scope };

        // A tuple has parentheses, and no name.
        let (name, list) = match kind.split_once(['<', '(']) {
            Some((name, rest)) => (name, &rest[..rest.len() - 1]),
            None => (kind, ""),
        };
        let mut arguments = Vec::from_iter(split_list(list).map(|it| self.resolve(it, scope)));

        match name {
            "" => Shape::Record(arguments),
            "bool" | "u8" | "i8" => Shape::Byte,
            "u16" | "u32" | "u64" | "u128" | "usize" | "i16" | "i32" | "i64" => Shape::Varint,
            "String" | "Bytes" | "Code" | "char" => Shape::Text,
            "Vec" | "BTreeSet" | "BTreeMap" => Shape::List(Box::new(Shape::Record(arguments))),
            "Option" => Shape::Choice(kind.into(), vec![Shape::Record(Vec::new()), arguments.remove(0)]),
            "Result" => Shape::Choice(kind.into(), arguments),
            "Range" => Shape::Record(vec![arguments.remove(0); 2]),
            "Growing" => Shape::Growing(list.into(), Box::new(arguments.remove(0))),
            "B" => scope.argument.expect("only a generic type mentions its parameter").clone(),
            "KeyHash" => self.resolve("[u8; 32]", scope),
            "Segments" => self.resolve("BTreeMap<SegmentId, SegmentInfo>", scope),

            // These types check their content, so each comes with the encoding of a valid value: 1,000,000, or the text
            // "7".
            "Rate" => Shape::Checked(Box::new(Shape::Varint), varint(1_000_000)),
            "VlanSet" => Shape::Checked(Box::new(Shape::Text), b"\x017".into()),
            _ => self.defined(name, scope.package, arguments.first()),
        }
    }

    /// Returns the shape of a struct, an enum or an alias. If several crates define the name, the type in the crate
    /// `mentioned_in` wins.
    fn defined(&self, name: &str, mentioned_in: &str, argument: Option<&Shape>) -> Shape {
        let named = self.types.iter().filter(|((its_name, _), _)| *its_name == name);
        let found = named.max_by_key(|((_, package), _)| *package == mentioned_in);
        let ((_, package), lines) = found.unwrap_or_else(|| panic!("the encoding of {name} is unknown"));
        let scope = Scope { package, argument };

        if lines[0] == "type" {
            return self.resolve(lines[1], scope);
        }
        let record = |fields: &[&str]| Shape::Record(fields.iter().map(|it| self.field(it, scope)).collect());
        if lines[0].starts_with("struct") {
            return record(&lines[1..]);
        }
        let variants = lines[1..].chunk_by(|_, next| next.contains(": "));
        Shape::Choice(name.into(), variants.map(|variant| record(&variant[1..])).collect())
    }

    fn field(&self, line: &str, scope: Scope<'_>) -> Shape {
        let (_, kind) = line.split_once(": ").expect("a field has a type");
        let (kind, attributes) = kind.split_once(" #").unwrap_or((kind, ""));
        if !attributes.contains("growing") {
            return self.resolve(kind, scope);
        }

        // These adapters wrap the value of an option or of a table.
        let value_at = kind.rfind(['<', ' ']).expect("the type has arguments") + 1;
        let (container, value) = kind.split_at(value_at);
        self.resolve(&format!("{container}Growing<{value}>"), scope)
    }
}

fn enclosed<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    text.strip_prefix(start)?.strip_suffix(end)
}

/// Splits a list of types at the commas that no brackets enclose.
fn split_list(list: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let is_separator = move |letter| {
        match letter {
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth -= 1,
            _ => {}
        }
        letter == ',' && depth == 0
    };
    list.split(is_separator).map(str::trim).filter(|it| !it.is_empty())
}

fn varint(number: usize) -> Vec<u8> {
    postcard::to_vec(&number).expect("memory can be written")
}

fn take_varint(bytes: &mut &[u8]) -> Result<u128, String> {
    let (number, rest) = postcard::take_from_bytes(bytes).map_err(|error| error.to_string())?;
    *bytes = rest;
    Ok(number)
}

fn take<'a>(bytes: &mut &'a [u8], count: u128) -> Result<&'a [u8], String> {
    bytes.split_off(..count as usize).ok_or_else(|| "the value ends too early".into())
}

impl Shape {
    /// Checks that a decoder of this shape loses nothing of `bytes`, and names the place if it does. Fields that the
    /// decoder does not know must be zeros, because a newer decoder reads dropped fields as zeros.
    pub fn check(&self, mut bytes: &[u8]) -> Result<(), String> {
        self.skip(&mut bytes)?;
        match bytes.iter().all(|byte| *byte == 0) {
            true => Ok(()),
            false => Err("a new field is set".into()),
        }
    }

    fn skip(&self, bytes: &mut &[u8]) -> Result<(), String> {
        match self {
            Shape::Byte => take(bytes, 1).map(drop),
            Shape::Varint => take_varint(bytes).map(drop),
            Shape::Text => take_varint(bytes).and_then(|length| take(bytes, length)).map(drop),
            Shape::Checked(value, _) => value.skip(bytes),
            Shape::List(element) => (0..take_varint(bytes)?).try_for_each(|_| element.skip(bytes)),
            Shape::Record(fields) => fields.iter().try_for_each(|field| field.skip(bytes)),
            Shape::Choice(name, variants) => {
                let number = take_varint(bytes)?;
                let variant = variants.get(number as usize);
                variant.ok_or_else(|| format!("variant {number} of {name} is new"))?.skip(bytes)
            }
            Shape::Growing(name, record) => match take_varint(bytes)? {
                // A record without bytes is read as zeros.
                0 => Ok(()),
                length => record.check(take(bytes, length)?).map_err(|fault| format!("in {name}, {fault}")),
            },
        }
    }

    /// Returns encoded values that together have every variant, and set every field. The first one is the plainest,
    /// and each of the others differs from it along a single path.
    pub fn examples(&self) -> Vec<Vec<u8>> {
        let after = |number: usize, value: Vec<u8>| [varint(number), value].concat();
        match self {
            Shape::Byte | Shape::Varint => vec![vec![0], vec![1]],
            Shape::Text => vec![vec![0], b"\x01a".into()],
            Shape::Checked(_, valid) => vec![valid.clone()],
            Shape::List(element) => {
                let single = element.examples().into_iter().map(|it| after(1, it));
                [vec![0]].into_iter().chain(single).collect()
            }
            Shape::Record(fields) => record_examples(fields),
            Shape::Choice(_, variants) => {
                let numbered = |(number, variant): (usize, &Shape)| {
                    variant.examples().into_iter().map(move |it| after(number, it))
                };
                variants.iter().enumerate().flat_map(numbered).collect()
            }
            Shape::Growing(_, record) => {
                record.examples().into_iter().map(|it| after(it.len(), it)).collect()
            }
        }
    }
}

fn record_examples(fields: &[Shape]) -> Vec<Vec<u8>> {
    let by_field = Vec::from_iter(fields.iter().map(Shape::examples));
    // An enum without variants has no value, and neither has a record that contains it.
    let Some(plain) = by_field.iter().map(|all| all.first().cloned()).collect::<Option<Vec<_>>>() else {
        return Vec::new();
    };

    let mut examples = vec![plain.concat()];
    for (at, all) in by_field.iter().enumerate() {
        let before = plain[..at].concat();
        let behind = plain[at + 1..].concat();
        examples.extend(all[1..].iter().map(|it| [&before[..], it, &behind].concat()));
    }
    examples
}
