//! The parts of Terraform's plugin protocol 6 that the provider uses, with the protocol's numbers for the fields.
//!
//! Calls share a message if their fields have the same numbers. `protocol` appends the diagnostics to each answer.

use std::collections::BTreeMap;

macro_rules! messages {
    ($($name:ident { $($tag:tt $field:ident: $type:ty [$($encoding:tt)*]),* $(,)? })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name { $(#[prost($($encoding)*, tag = $tag)] pub $field: $type),* }
    )*};
}

pub const SEVERITY_ERROR: i32 = 1;
pub const SEVERITY_WARNING: i32 = 2;

pub const NESTING_SINGLE: i32 = 1;
pub const NESTING_LIST: i32 = 2;
pub const NESTING_MAP: i32 = 4;

messages! {
    Dynamic { 1 msgpack: Vec<u8> [bytes], 2 json: Vec<u8> [bytes] }
    Diagnostic { 1 severity: i32 [int32], 2 summary: String [string], 3 detail: String [string] }

    Schemas {
        1 provider: Schema [message, required],
        2 resources: BTreeMap<String, Schema> [btree_map = "string, message"],
        3 data_sources: BTreeMap<String, Schema> [btree_map = "string, message"],
        6 capabilities: Capabilities [message, required],
    }
    Capabilities { 1 plan_destroy: bool [bool] }
    Schema { 2 block: Block [message, required] }
    Block {
        2 attributes: Vec<Attribute> [message, repeated],
        3 blocks: Vec<NestedBlock> [message, repeated],
        4 description: String [string],
    }
    Attribute {
        1 name: String [string],
        2 type_json: String [string],
        3 description: String [string],
        4 required: bool [bool],
        5 optional: bool [bool],
        6 computed: bool [bool],
        7 sensitive: bool [bool],
    }
    NestedBlock {
        1 name: String [string],
        2 block: Block [message, required],
        3 nesting: i32 [int32],
        4 min_items: i64 [int64],
        5 max_items: i64 [int64],
    }

    ConfigRequest { 1 type_name: String [string], 2 config: Dynamic [message, required] }
    UpgradeRequest { 1 type_name: String [string], 3 stored: StoredState [message, required] }
    StoredState { 1 json: Vec<u8> [bytes] }
    StateAnswer { 1 state: Dynamic [message, required], 3 private: Vec<u8> [bytes] }

    // The request of a read, and also an imported object.
    Object { 1 type_name: String [string], 2 state: Dynamic [message, required], 3 private: Vec<u8> [bytes] }
    ImportRequest { 1 type_name: String [string], 2 id: String [string] }
    ImportAnswer { 1 objects: Vec<Object> [message, repeated] }

    ChangeRequest {
        1 type_name: String [string],
        2 prior: Dynamic [message, required],
        3 planned: Dynamic [message, required],
        4 config: Dynamic [message, required],
        5 private: Vec<u8> [bytes],
    }
    PlanAnswer {
        1 state: Dynamic [message, required],
        2 replacing: Vec<Path> [message, repeated],
        3 private: Vec<u8> [bytes],
    }
    Path { 1 steps: Vec<Step> [message, repeated] }
    Step { 1 attribute: String [string] }
    ApplyAnswer { 1 state: Dynamic [message, required], 2 private: Vec<u8> [bytes] }
}
