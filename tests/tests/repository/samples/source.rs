//! Reads the definitions of serialised types from the source code, where private types are visible too.
//!
//! Names are resolved by their paths and by the file's imports. A name that stays ambiguous stands for all its
//! candidates, so a type may be frozen needlessly, but is not missed.

use super::{in_tree, read};
use holdfast_tests::succeed;
use quote::ToTokens;
use std::collections::BTreeMap;
use syn::{Attribute, Fields, GenericArgument, Item, PathArguments, Type, UseTree};

/// A mention of a type in a definition.
#[derive(Clone)]
pub struct Mention {
    pub path: Vec<String>,
    /// True if the value is stored with its length, so that it can gain fields.
    pub can_grow: bool,
}

/// A struct, an enum, an alias, or a constant that may be the length of an array.
#[derive(Clone, Default)]
pub struct Definition {
    pub file: String,
    pub name: String,
    /// The kind with its attributes, followed by each variant and field.
    pub lines: Vec<String>,
    pub mentions: Vec<Mention>,
    pub is_host_request: bool,
}

fn text(tokens: &impl ToTokens) -> String {
    tokens.to_token_stream().to_string().replace(' ', "")
}

fn serde_attributes(all: &[Attribute]) -> String {
    String::from_iter(all.iter().filter(|it| it.path().is_ident("serde")).map(|it| format!(" {}", text(it))))
}

/// Returns the line of a field with the name that its attribute `rename` gives it.
fn as_named_in_json(line: &str) -> String {
    let Some((field, renamed)) = line.split_once(" #[serde(rename=\"") else { return line.into() };
    format!("{}:{}", renamed.trim_end_matches("\")]"), field.split_once(':').map_or("", |it| it.1))
}

fn is_skipped(attributes: &[Attribute]) -> bool {
    serde_attributes(attributes).contains("(skip)")
}

fn is_serialised(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|it| !it.path().is_ident("doc") && text(it).contains("Deserialize"))
}

impl Definition {
    /// Returns the folder of the crate, such as `core/types`.
    pub fn package(&self) -> &str {
        self.file.split("/src/").next().unwrap_or_default()
    }

    fn mention(&mut self, path: &syn::Path, can_grow: bool) {
        let path = path.segments.iter().map(|it| it.ident.to_string()).collect();
        self.mentions.push(Mention { path, can_grow });
    }

    /// Returns a type's name without paths and pointers, and records the types that it mentions.
    fn spell(&mut self, kind: &Type, can_grow: bool) -> String {
        match kind {
            Type::Path(kind) => {
                self.mention(&kind.path, can_grow);
                let last = kind.path.segments.last().expect("a path is not empty");
                let name = last.ident.to_string();
                let PathArguments::AngleBracketed(list) = &last.arguments else { return name };

                let spell = |argument: &GenericArgument| match argument {
                    GenericArgument::Type(inner) => self.spell(inner, name == "Growing"),
                    other => text(other),
                };
                let inner = Vec::from_iter(list.args.iter().map(spell)).join(", ");
                if name == "Arc" || name == "Box" { inner } else { format!("{name}<{inner}>") }
            }
            Type::Tuple(tuple) => {
                format!("({})", Vec::from_iter(tuple.elems.iter().map(|it| self.spell(it, false))).join(", "))
            }
            Type::Array(array) => {
                if let syn::Expr::Path(length) = &array.len {
                    self.mention(&length.path, false);
                }
                format!("[{}; {}]", self.spell(&array.elem, false), text(&array.len))
            }
            Type::Slice(slice) => format!("Vec<{}>", self.spell(&slice.elem, false)),
            other => text(other),
        }
    }

    fn add_fields(&mut self, prefix: &str, fields: &Fields) {
        for (position, field) in fields.iter().filter(|field| !is_skipped(&field.attrs)).enumerate() {
            let name = field.ident.as_ref().map_or(position.to_string(), ToString::to_string);
            let kind = self.spell(&field.ty, false);
            let attributes = serde_attributes(&field.attrs);
            // These adapters wrap the value of an option or of a table.
            if let Some(value) = self.mentions.last_mut().filter(|_| attributes.contains("growing")) {
                value.can_grow = true;
            }
            self.lines.push(format!("{prefix}{name}: {kind}{attributes}"));
        }
    }
}

/// The definitions of all crates of the product.
#[derive(Default)]
pub struct Source {
    pub definitions: Vec<Definition>,
    /// The full path of each imported name, by file and name.
    imports: BTreeMap<(String, String), Vec<String>>,
    /// The folder of each crate, by its name in paths.
    packages: BTreeMap<String, String>,
}

impl Source {
    pub fn read() -> Self {
        let mut source = Self::default();
        for line in read(&in_tree("Cargo.toml")).lines() {
            if let Some((name, rest)) = line.split_once(" = { path = \"") {
                source.packages.insert(name.replace('-', "_"), rest.replace("\" }", ""));
            }
        }
        let search = r#"cd "$0"; grep -rlE 'Deserialize|^host_requests!|^pub.* type ' core/*/src shell/*/src tools/guard/src"#;
        for file in succeed("sh", &["-ec", search, &in_tree("")]).lines() {
            let parsed = syn::parse_file(&read(&in_tree(file))).expect(file);
            parsed.items.iter().for_each(|item| source.add(file, item));
        }
        source.expand_flattened();
        source
    }

    /// Replaces each field that JSON flattens by the fields of its type, if that is one of the settings of a device.
    fn expand_flattened(&mut self) {
        let is_settings = |it: &&Definition| it.file == "core/settings/src/devices.rs";
        let settings = Vec::from_iter(self.definitions.iter().filter(is_settings).cloned());

        for definition in &mut self.definitions {
            for inner in &settings {
                let line = format!("settings: {} #[serde(flatten)]", inner.name);
                let Some(at) = definition.lines.iter().position(|it| *it == line) else { continue };
                let fields = inner.lines[1..].iter().map(|field| as_named_in_json(field));
                definition.lines.splice(at..=at, fields);
            }
        }
    }

    fn define(&mut self, file: &str, name: &syn::Ident, kind: String) -> &mut Definition {
        let file = file.into();
        let name = name.to_string();
        let lines = vec![kind];
        self.definitions.push(Definition { file, name, lines, ..Definition::default() });
        self.definitions.last_mut().expect("it was just added")
    }

    /// Records an item of a source file if it can shape stored or sent data: an import, a constant, an alias, a serialised
    /// type or the requests between hosts. A definition becomes lines of text, which can be compared between releases.
    fn add(&mut self, file: &str, item: &Item) {
        match item {
            Item::Use(import) => self.import(file, Vec::new(), &import.tree),
            Item::Const(constant) => {
                _ = self.define(file, &constant.ident, format!("const {}", text(&constant.expr)))
            }
            Item::Type(alias) => {
                let new = self.define(file, &alias.ident, "type".into());
                let meaning = new.spell(&alias.ty, false);
                new.lines.push(meaning);
            }
            Item::Struct(structure) if is_serialised(&structure.attrs) => {
                let kind = format!("struct{}", serde_attributes(&structure.attrs));
                self.define(file, &structure.ident, kind).add_fields("", &structure.fields);
            }
            Item::Enum(enumeration) if is_serialised(&enumeration.attrs) => {
                let new = self.define(
                    file,
                    &enumeration.ident,
                    format!("enum{}", serde_attributes(&enumeration.attrs)),
                );
                for variant in enumeration.variants.iter().filter(|variant| !is_skipped(&variant.attrs)) {
                    new.lines.push(format!("{}{}", variant.ident, serde_attributes(&variant.attrs)));
                    new.add_fields(&format!("{}.", variant.ident), &variant.fields);
                }
            }
            Item::Macro(call) if call.mac.path.is_ident("host_requests") => {
                let parse = |input: syn::parse::ParseStream| self.add_requests(file, input);
                call.mac.parse_body_with(parse).expect(file);
            }
            _ => {}
        }
    }

    fn add_requests(&mut self, file: &str, input: syn::parse::ParseStream) -> syn::Result<()> {
        while !input.is_empty() {
            input.call(Attribute::parse_outer)?;
            let new = self.define(file, &input.parse()?, "request".into());
            new.is_host_request = true;
            new.add_fields("", &Fields::Named(input.parse()?));
            input.parse::<syn::Token![->]>()?;
            let reply = new.spell(&input.parse()?, false);
            new.lines.push(format!("-> {reply}"));
            input.parse::<syn::Token![;]>()?;
        }
        Ok(())
    }

    fn import(&mut self, file: &str, mut path: Vec<String>, tree: &UseTree) {
        let (name, known_as) = match tree {
            UseTree::Path(it) => {
                path.push(it.ident.to_string());
                return self.import(file, path, &it.tree);
            }
            UseTree::Group(all) => {
                return all.items.iter().for_each(|it| self.import(file, path.clone(), it));
            }
            UseTree::Glob(_) => return,
            UseTree::Name(it) => (&it.ident, &it.ident),
            UseTree::Rename(it) => (&it.ident, &it.rename),
        };
        path.extend((name != "self").then(|| name.to_string()));
        let known_as = if known_as == "self" { path[path.len() - 1].clone() } else { known_as.to_string() };
        self.imports.insert((file.into(), known_as), path);
    }

    /// Returns the definitions that a path in `within` may mean.
    pub fn resolve(&self, within: &Definition, path: &[String]) -> Vec<&Definition> {
        let start = self.imports.get(&(within.file.clone(), path[0].clone()));
        let path = [start.map_or(&path[..1], Vec::as_slice), &path[1..]].concat();
        let is_prelude = path.len() == 1 && path[0] == "Result";
        if is_prelude || ["std", "core", "alloc", "openraft", "serde_json"].contains(&path[0].as_str()) {
            return Vec::new();
        }
        let package = self.packages.get(&path[0]).map_or(within.package(), String::as_str);
        let named = Vec::from_iter(self.definitions.iter().filter(|it| Some(&it.name) == path.last()));
        let is_in_module =
            |it: &Definition| it.file.split(['/', '.']).any(|part| part == path[path.len() - 2]);
        let scopes: [&dyn Fn(&Definition) -> bool; 4] = [
            &|it| path.len() == 1 && it.file == within.file,
            &|it| path.len() > 1 && it.package() == package && is_in_module(it),
            &|it| it.package() == package,
            // A crate may export a type of the core as its own.
            &|it| it.file.starts_with("core/"),
        ];
        let mut found = scopes.iter().map(|has| Vec::from_iter(named.iter().copied().filter(|it| has(it))));
        found.find(|found| !found.is_empty()).unwrap_or_default()
    }

    /// Returns the name with its crate, or with its file if the crate has it twice.
    pub fn label(&self, of: &Definition) -> String {
        let twins = self.definitions.iter().filter(|it| it.name == of.name && it.package() == of.package());
        format!("{} {}", if twins.count() > 1 { &of.file } else { of.package() }, of.name)
    }
}
