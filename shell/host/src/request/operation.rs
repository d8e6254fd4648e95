//! The description of an endpoint without its types, from which requests are checked and documented.

use holdfast_api::danger::Danger;
use holdfast_api::endpoint::{Endpoint, LimitedBody, PathParams, Role, Scope, Verb};
use holdfast_api::paths;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

/// The description of one endpoint in the OpenAPI document.
#[derive(Clone, Copy)]
pub struct Operation {
    pub verb: Verb,
    pub path: &'static str,
    pub summary: &'static str,
    pub role: Option<Role>,
    pub scope: Scope,
    pub limited_body: Option<LimitedBody>,
    pub has_dry_run: bool,
    pub(crate) has_if_match: bool,
    pub(crate) returns_secret: bool,
    pub dangers: Option<&'static [Danger]>,
    begins_task: bool,
    takes_file: bool,
    has_numeric_params: bool,
    kind: ResponseKind,
    /// Function that generates the schemas of the query, the request body and the response, in this order.
    pub schemas: fn(&mut SchemaGenerator) -> [Value; 3],
    /// Function that generates the schema of the request body, without references.
    pub(crate) body_schema: fn() -> Value,
    pub(crate) query_schema: fn() -> Value,
    pub(crate) answer_schema: fn() -> Value,
}

fn inlined_schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::default().with(|it| it.inline_subschemas = true);
    T::json_schema(&mut settings.into_generator()).to_value()
}

impl Operation {
    pub fn from_endpoint<P: PathParams, Q: JsonSchema, B: JsonSchema, A: JsonSchema>(
        endpoint: &Endpoint<P, Q, B, A>,
    ) -> Self {
        Self {
            verb: endpoint.verb,
            path: endpoint.path,
            summary: endpoint.summary,
            role: endpoint.role,
            scope: endpoint.scope,
            limited_body: endpoint.limited_body.filter(|_| endpoint.scope != Scope::Cluster),
            has_dry_run: endpoint.has_dry_run,
            has_if_match: paths::takes_if_match(endpoint.verb, endpoint.path),
            returns_secret: endpoint.returns_secret,
            dangers: endpoint.dangers,
            begins_task: endpoint.location.is_some(),
            takes_file: false,
            has_numeric_params: P::IS_NUMBER,
            kind: ResponseKind::Answer,
            schemas: |generator| {
                // Inline the query schema, because each of its fields becomes a separate parameter. The body
                // and the response only refer to shared, named schemas.
                let query = Q::json_schema(generator).to_value();
                [query, generator.subschema_for::<B>().to_value(), generator.subschema_for::<A>().to_value()]
            },
            body_schema: inlined_schema::<B>,
            query_schema: inlined_schema::<Q>,
            answer_schema: inlined_schema::<A>,
        }
    }
    pub fn streams(mut self) -> Self {
        self.kind = ResponseKind::Stream;
        self
    }
    pub(crate) fn receives(mut self) -> Self {
        self.takes_file = true;
        self
    }
    pub(crate) fn upgrades(mut self) -> Self {
        self.kind = ResponseKind::WebSocket;
        self
    }

    pub(crate) fn is_socket(&self) -> bool {
        self.kind == ResponseKind::WebSocket
    }

    pub fn method_name(&self) -> &'static str {
        match self.verb {
            Verb::Get => "get",
            Verb::Post => "post",
            Verb::Put => "put",
            Verb::Patch => "patch",
            Verb::Delete => "delete",
        }
    }

    /// Returns the operation ID. For example, `get /v1/vms/{vm}/disks` becomes `getVmsVmDisks`.
    pub fn id(&self) -> String {
        format!("{}{}", self.method_name(), camel_case(self.path.trim_start_matches("/v1/")))
    }

    /// Returns the operation's OpenAPI parameters: the `{names}` in its path, the properties of the schema `query`, and
    /// the common options that it supports.
    fn parameters(&self, query: &Value) -> Vec<Value> {
        let names = self.path.split('{').skip(1).filter_map(|part| part.split('}').next());
        let kind = if self.has_numeric_params {
            json!({"type": "integer", "minimum": 0})
        } else {
            json!({"type": "string"})
        };
        let mut all = Vec::new();
        for (name, what) in names.zip(paths::parameter_types(self.path)) {
            let mut parameter = json!({"name": name, "in": "path", "required": true, "schema": kind});
            if let Some(what) = what.filter(|_| !self.has_numeric_params) {
                parameter["description"] = json!(format!("The name of the {what}, or `id:` and its ID"));
            }
            all.push(parameter);
        }

        let required = |name: &str| {
            let all = query["required"].as_array();
            all.is_some_and(|all| all.iter().any(|one| one == name))
        };
        for (name, schema) in query["properties"].as_object().into_iter().flatten() {
            let mut schema = schema.clone();
            let what = schema.as_object_mut().and_then(|schema| schema.remove("description"));
            all.push(json!({
                "name": name, "in": "query", "required": required(name), "description": what, "schema": schema,
            }));
        }

        if self.has_dry_run {
            all.push(json!({
                "name": "dry_run", "in": "query", "required": false, "schema": {"type": "boolean"},
                "description": "Validate the request and return its result, without changing anything",
            }));
        }
        if self.has_if_match {
            all.push(json!({
                "name": "If-Match", "in": "header", "required": false, "schema": {"type": "string"},
                "description": "The expected revision, in quotes. The request fails with 412 if the object has changed",
            }));
        }
        if self.verb == Verb::Post && self.role.is_some() {
            all.push(json!({
                "name": "Idempotency-Key", "in": "header", "required": false, "schema": {"type": "string"},
                "description": "For one day, a retry with the same key returns the response to the first attempt",
            }));
        }
        all
    }

    pub fn describe(&self, generator: &mut SchemaGenerator) -> Value {
        let [query, body, answer] = (self.schemas)(generator);
        let role = match self.role {
            Some(role) => format!("Requires the role {role}."),
            None => "Requires no API token: the request contains its own secret.".to_owned(),
        };

        let (status, content) = match self.kind {
            ResponseKind::Answer if self.begins_task => {
                ("202", json!({"application/json": {"schema": answer}}))
            }
            ResponseKind::Answer => ("200", json!({"application/json": {"schema": answer}})),
            ResponseKind::Stream => (
                "200",
                json!({"application/x-ndjson": {"schema": answer}, "text/event-stream": {"schema": answer}}),
            ),
            ResponseKind::WebSocket => ("101", json!({})),
        };
        let what = match self.kind {
            ResponseKind::Answer => "Done",
            ResponseKind::Stream => "A stream with one line per item",
            ResponseKind::WebSocket => "The connection becomes a WebSocket with binary messages",
        };

        let mut operation = json!({
            "operationId": self.id(),
            "summary": self.summary,
            "description": role,
            "x-scope": self.scope,
            "x-dangers": self.dangers,
            "parameters": self.parameters(&query),
            "responses": {
                status: {"description": what, "content": content},
                "default": {"$ref": "#/components/responses/Error"},
            },
        });

        if body != generator.subschema_for::<holdfast_api::endpoint::Empty>().to_value() {
            operation["requestBody"] =
                json!({"required": true, "content": {"application/json": {"schema": body}}});
        }
        if paths::sends_etag(self.verb, self.path) {
            operation["responses"][status]["headers"] =
                json!({"ETag": {"description": "The revision, in quotes", "schema": {"type": "string"}}});
        }
        if let Some(body) = self.limited_body {
            operation["x-limited-fields"] = json!(body.fields);
        }
        if self.takes_file {
            let schema = json!({"type": "string", "format": "binary"});
            operation["requestBody"] =
                json!({"required": true, "content": {"application/octet-stream": {"schema": schema}}});
        }
        if self.role.is_none() {
            operation["security"] = json!([]);
        }
        operation
    }
}

#[derive(Clone, Copy, PartialEq)]
enum ResponseKind {
    Answer,
    Stream,
    WebSocket,
}

pub fn camel_case(text: &str) -> String {
    let capital = |word: &str| {
        let mut chars = word.chars();
        chars.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(chars).collect::<String>()
    };
    text.split(['/', '-', '{', '}']).map(capital).collect()
}
