//! Answers the calls of Terraform's plugin protocol 6. It passes them on to `objects`, and decides nothing.

use crate::client::{Client, Session};
use crate::error::{Error, Result};
use crate::kinds::{KINDS, LISTS, PROVIDER};
use crate::messages::{
    ApplyAnswer, ChangeRequest, ConfigRequest, Diagnostic, Dynamic, ImportAnswer, ImportRequest, Object,
    Path, PlanAnswer, SEVERITY_ERROR, SEVERITY_WARNING, StateAnswer, Step, UpgradeRequest,
};
use crate::model::{Kind, managed};
use crate::schema::{self, PREFIX, decode, encode, encode_plain};
use crate::{objects, plan};
use prost::Message;
use serde_json::Value;
use std::sync::OnceLock;

/// The private state of an object from its import until its first change. Terraform stores it, and does not show it.
const IMPORTED: &[u8] = b"imported";

/// The client, which exists once Terraform has sent the configuration.
static CLIENT: OnceLock<Client> = OnceLock::new();

/// Returns the answer to a call, or `None` if the provider does not have the method.
pub async fn answer(method: &str, request: &[u8]) -> Option<Vec<u8>> {
    let mut call = Call { session: CLIENT.get().map(Session::new), diagnostics: Vec::new() };
    let (diagnostics_field, mut answer) = match method {
        "GetProviderSchema" => return Some(schema::all().encode_to_vec()),
        "ValidateProviderConfig" | "ValidateDataResourceConfig" | "GetFunctions" => return Some(Vec::new()),
        // The running changes go on, so that Terraform can record them.
        "StopProvider" => return Some(Vec::new()),
        "ConfigureProvider" => (1, call.run(request, configure).await),
        "ValidateResourceConfig" => (1, call.run(request, validate).await),
        "UpgradeResourceState" => (2, call.run(request, upgrade).await),
        "ReadResource" => (2, call.run(request, read).await),
        "PlanResourceChange" => (4, call.run(request, plan_change).await),
        "ApplyResourceChange" => (3, call.run(request, apply).await),
        "ImportResourceState" => (2, call.run(request, import).await),
        "ReadDataSource" => (2, call.run(request, read_data_source).await),
        _ => return None,
    };

    if let Some(session) = call.session.take() {
        call.warn(session.into_warnings());
    }
    for diagnostic in call.diagnostics {
        // A field begins with its number and its wire type, which is 2 for a message.
        answer.push((diagnostics_field << 3) | 2);
        answer.extend(diagnostic.encode_length_delimited_to_vec());
    }
    Some(answer)
}

/// A call from Terraform, with the errors and the warnings for the user.
struct Call {
    session: Option<Session<'static>>,
    diagnostics: Vec<Diagnostic>,
}

impl Call {
    /// Returns the handler's answer, which is empty after an error.
    async fn run<R: Message + Default, A: Message>(
        &mut self,
        request: &[u8],
        handler: impl AsyncFnOnce(&mut Self, R) -> Result<A>,
    ) -> Vec<u8> {
        let outcome = match R::decode(request) {
            Ok(request) => handler(self, request).await,
            Err(why) => Err(schema::unreadable(why)),
        };
        outcome.map(|answer| answer.encode_to_vec()).map_err(|error| self.fail(error)).unwrap_or_default()
    }

    fn session(&self) -> Result<&Session<'static>> {
        self.session.as_ref().ok_or_else(|| Error::new("the provider is not configured"))
    }

    fn fail(&mut self, error: Error) {
        let detail = error.hint.unwrap_or_default();
        self.diagnostics.push(Diagnostic { severity: SEVERITY_ERROR, summary: error.detail, detail });
    }

    fn warn(&mut self, warnings: Vec<String>) {
        let warning = |summary| Diagnostic { severity: SEVERITY_WARNING, summary, detail: String::new() };
        self.diagnostics.extend(warnings.into_iter().map(warning));
    }
}

fn kind_of(type_name: &str) -> Result<&'static Kind> {
    let kind = KINDS.into_iter().find(|kind| type_name.strip_prefix(PREFIX) == Some(kind.name));
    kind.ok_or_else(|| Error::new(format!("the provider has no type {type_name}")))
}

async fn configure(_: &mut Call, request: ConfigRequest) -> Result<()> {
    let client = Client::new(&decode(PROVIDER, &request.config)?)?;
    CLIENT.set(client).map_err(|_| Error::new("the provider is configured already"))
}

async fn validate(_: &mut Call, request: ConfigRequest) -> Result<()> {
    let kind = kind_of(&request.type_name)?;
    plan::validate(kind, &decode(kind.fields, &request.config)?)
}

async fn upgrade(_: &mut Call, request: UpgradeRequest) -> Result<StateAnswer> {
    let kind = kind_of(&request.type_name)?;
    let state = decode(kind.fields, &Dynamic { msgpack: Vec::new(), json: request.stored.json })?;
    Ok(StateAnswer { state: encode(kind, state), private: Vec::new() })
}

async fn read(call: &mut Call, request: Object) -> Result<StateAnswer> {
    let kind = kind_of(&request.type_name)?;
    let state = objects::read(call.session()?, kind, &decode(kind.fields, &request.state)?).await?;
    Ok(StateAnswer { state: encode(kind, state), private: request.private })
}

async fn plan_change(call: &mut Call, request: ChangeRequest) -> Result<PlanAnswer> {
    let kind = kind_of(&request.type_name)?;
    let prior = decode(kind.fields, &request.prior)?;
    if decode(kind.fields, &request.planned)?.is_null() {
        objects::plan_deletion(call.session()?, kind, &prior).await?;
        return Ok(PlanAnswer { state: request.planned, replacing: Vec::new(), private: request.private });
    }

    // The second half of a replacement has no prior state, but still has the private one.
    let is_imported = !prior.is_null() && request.private == IMPORTED;
    let config = decode(kind.fields, &request.config)?;
    let plan = objects::plan(call.session()?, kind, &prior, &config, is_imported).await?;
    call.warn(plan.warnings);

    let path = |name: &str| Path { steps: vec![Step { attribute: name.into() }] };
    let replacing = plan.replacing.into_iter().map(path).collect();
    Ok(PlanAnswer { state: encode(kind, plan.state), replacing, private: request.private })
}

/// Applies a change. Terraform records the answer's state also after an error.
async fn apply(call: &mut Call, request: ChangeRequest) -> Result<ApplyAnswer> {
    let kind = kind_of(&request.type_name)?;
    let session = call.session()?;
    let prior = decode(kind.fields, &request.prior)?;
    let mut planned = decode(kind.fields, &request.planned)?;

    let (outcome, after_error) = if planned.is_null() {
        let deletion = async {
            objects::check_cluster(session, &prior)?;
            objects::delete(session, kind, &prior).await
        };
        (deletion.await.map(|()| Value::Null), (prior, request.private))
    } else if prior.is_null() {
        let created = objects::create(session, kind, &planned).await?;
        planned["id"] = created["id"].clone();
        planned["cluster"] = created["cluster"].clone();

        // The next plan replaces an unfinished object.
        let unfinished = plan::completed(&planned, &Value::Null);
        (objects::finish_creation(session, kind, &planned).await, (unfinished, Vec::new()))
    } else {
        (objects::update(session, kind, &prior, &planned).await, (prior, request.private))
    };

    let (state, private) = match outcome {
        Ok(state) => (state, Vec::new()),
        Err(error) => {
            call.fail(error);
            after_error
        }
    };
    Ok(ApplyAnswer { state: encode(kind, state), private })
}

async fn import(call: &mut Call, request: ImportRequest) -> Result<ImportAnswer> {
    let kind = kind_of(&request.type_name)?;
    let view = objects::look_up(call.session()?, kind, &request.id.into()).await?;
    let state = encode(kind, plan::refreshed(managed(kind.fields), &Value::Null, &view));
    Ok(ImportAnswer {
        objects: vec![Object { type_name: request.type_name, state, private: IMPORTED.into() }],
    })
}

async fn read_data_source(call: &mut Call, request: ConfigRequest) -> Result<StateAnswer> {
    let list = LISTS.into_iter().find(|(name, _)| request.type_name.strip_prefix(PREFIX) == Some(name));
    let state = if let Some((_, path)) = list {
        let mut state = decode(&schema::list_fields(path), &request.config)?;
        state["names"] = objects::names(call.session()?, path, &state["tag"]).await?.into();
        state
    } else {
        let kind = kind_of(&request.type_name)?;
        let config = decode(kind.fields, &request.config)?;
        let view = objects::look_up(call.session()?, kind, &config[schema::key_of(kind)]).await?;
        plan::refreshed(schema::single_fields(kind), &Value::Null, &view)
    };
    Ok(StateAnswer { state: encode_plain(&state), private: Vec::new() })
}
