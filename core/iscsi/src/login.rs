//! The login phase: identifies and authenticates the initiator, and negotiates the session parameters.
//!
//! ```text
//! SecurityNegotiation --> LoginOperationalNegotiation --> full feature phase
//!           \______________________________________________/
//! ```
//!
//! A refused login gets a response with an error status, and then the connection closes. Login never accesses
//! the volume. [`MAX_TEXT_BYTES`] and [`MAX_REQUESTS`] bound its memory use.
//!
//! The target is looked up only after the authentication, and a volume that is not open to the initiator counts as missing.
//! A login therefore reveals no name of another volume.
//!
//! Source: RFC 7143 6, 11.12, 11.13.

use crate::{
    PORTAL_GROUP, SessionConfig,
    chap::{Challenge, MD5_ALGORITHM},
    find_target,
    params::{KeyResponse, LOGIN_RECEIVE_BYTES, MAX_RECEIVE_BYTES, Params, SessionKind, pairs, push_pair},
    pdu::{FINAL, Header, Pdu, response},
    sequence::Sequence,
};
use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};
use holdfast_types::{
    ClientOrigin, CloseReason, ConnectedClient, ExportQuery, Exports, SessionLogin, VolumeId,
};

/// Maximum total text length of a request that spans several PDUs.
const MAX_TEXT_BYTES: usize = 64 << 10;
/// Maximum number of requests per login.
const MAX_REQUESTS: u32 = 64;
const CONTINUE: u8 = 0x40;
const SECURITY: u8 = 0;
const OPERATIONAL: u8 = 1;
const FULL_FEATURE: u8 = 3;

//= RFC 7143 11.13.5
/// The status class and detail of a refused login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    InitiatorError = 0x0200,
    AuthenticationFailed = 0x0201,
    AuthorizationFailure = 0x0202,
    NotFound = 0x0203,
    UnsupportedVersion = 0x0205,
    MissingParameter = 0x0207,
    SessionTypeNotSupported = 0x0209,
    SessionDoesNotExist = 0x020a,
    InvalidDuringLogin = 0x020b,
    ServiceUnavailable = 0x0301,
    /// The target exists, but the initiator hears `NotFound`.
    NotAClient,
}

impl Refusal {
    fn status(self) -> u16 {
        if self == Refusal::NotAClient { Refusal::NotFound as u16 } else { self as u16 }
    }

    fn close_reason(self) -> CloseReason {
        match self {
            Refusal::AuthenticationFailed => CloseReason::AuthenticationFailed,
            Refusal::AuthorizationFailure => CloseReason::NoSecret,
            Refusal::NotFound => CloseReason::NoSuchTarget,
            Refusal::NotAClient => CloseReason::NotAClient,
            Refusal::ServiceUnavailable => CloseReason::NotReady,
            Refusal::InitiatorError => CloseReason::Protocol("login request is not valid"),
            Refusal::UnsupportedVersion => CloseReason::Protocol("iSCSI version is not supported"),
            Refusal::MissingParameter => CloseReason::Protocol("login lacks a parameter"),
            Refusal::SessionTypeNotSupported => CloseReason::Protocol("session type is not supported"),
            Refusal::SessionDoesNotExist => CloseReason::Protocol("login to a session that does not exist"),
            Refusal::InvalidDuringLogin => CloseReason::Protocol("not a login request"),
        }
    }
}

/// The progress of authentication.
#[derive(Debug)]
enum Auth {
    Open,
    /// AuthMethod=None was chosen.
    NotNeeded,
    /// AuthMethod=CHAP was chosen.
    Chosen,
    Challenged(Challenge),
    /// The initiator has proven the secret of this account.
    Proven(String),
}

/// The initiator's identity and requested session, from the first login request.
#[derive(Clone, Debug)]
struct InitialRequest {
    initiator: String,
    isid: [u8; 6],
    kind: SessionKind,
    /// The name of the target. `None` for a discovery session.
    target_name: Option<String>,
}

/// The result of a successful login.
#[derive(Debug)]
pub(crate) struct Established {
    pub(crate) params: Params,
    pub(crate) kind: SessionKind,
    pub(crate) sequence: Sequence,
    /// The longest data segment that the initiator was told it may send.
    pub(crate) max_receive_bytes: u32,
    pub(crate) target: Option<(String, VolumeId)>,
    pub(crate) login: SessionLogin,
    pub(crate) origin: ClientOrigin,
}

/// The outcome of a login request.
#[derive(Debug)]
pub(crate) enum Progress {
    /// The login continues with further requests.
    More,
    /// The session enters the full feature phase.
    Established(Established),
    /// The login was refused, and the connection must close.
    Refused(CloseReason),
}

/// A login in progress.
#[derive(Debug)]
pub(crate) struct Login {
    config: SessionConfig,
    tsih: u16,
    requests: u32,
    text: Vec<u8>,
    initial_request: Option<InitialRequest>,
    /// The target's canonical name and its volume, once the initiator is authenticated.
    target: Option<(String, VolumeId)>,
    sequence: Option<Sequence>,
    stage: u8,
    auth: Auth,
    params: Params,
    settled: BTreeSet<String>,
    declared: bool,
}

impl Login {
    /// Starts a login. `tsih` becomes the session handle if the login succeeds.
    pub(crate) fn new(config: SessionConfig, tsih: u16) -> Self {
        Self {
            config,
            tsih,
            requests: 0,
            text: Vec::new(),
            initial_request: None,
            target: None,
            sequence: None,
            stage: SECURITY,
            auth: Auth::Open,
            params: Params::default(),
            settled: BTreeSet::new(),
            declared: false,
        }
    }

    /// Handles a login request. Returns the header and text of the response, and the outcome.
    pub(crate) fn request(&mut self, pdu: &Pdu, exports: &Exports) -> (Header, Vec<u8>, Progress) {
        let mut header = self.response(pdu);
        let result = self.decide(pdu, exports);
        let sequence = self.sequence.get_or_insert_with(|| Sequence::new(pdu.header.command_sn()));
        sequence.stamp(&mut header);

        match result {
            Err(refusal) => {
                header.0[1] = 0;
                header.set(36, &refusal.status().to_be_bytes());
                (header, Vec::new(), Progress::Refused(refusal.close_reason()))
            }
            Ok(Decision { text, transit: None }) => {
                header.0[1] = pdu.header.flags() & 0x0c;
                (header, text, Progress::More)
            }
            Ok(Decision { text, transit: Some(next) }) => {
                header.0[1] = FINAL | (pdu.header.flags() & 0x0c) | next;
                self.stage = next;
                let progress = if next == FULL_FEATURE { self.establish() } else { Progress::More };
                if matches!(progress, Progress::Established(_)) {
                    header.set(14, &self.tsih.to_be_bytes());
                }
                (header, text, progress)
            }
        }
    }

    /// Checks whether a login request must wait for an up-to-date cluster map, and returns the reason. The map may lack a
    /// volume, a client of it, or a CHAP account that was added a moment ago.
    pub(crate) fn needed_lookup(&self, pdu: &Pdu, exports: &Exports) -> Option<ExportQuery> {
        let is_refused_anyway = exports.not_joined || (self.config.needs_chap && exports.chap.is_empty());
        if is_refused_anyway || pdu.header.flags() & CONTINUE != 0 {
            return None;
        }

        let pairs = pairs(&[&self.text[..], &pdu.text()].concat())?;
        let initial = self.initial_request.clone().or_else(|| parse_initial_request(pdu, &pairs).ok())?;
        let is_first = self.initial_request.is_none();
        if is_first && initial.kind == SessionKind::Discovery {
            return Some(ExportQuery::List);
        }

        // Wait for the volume only in the request that completes the authentication.
        let chap_user = if value_of(&pairs, "CHAP_R").is_some() {
            let Some(user) = self.proven_user(&pairs, exports) else { return Some(ExportQuery::List) };
            Some(user)
        } else if is_first && exports.chap.is_empty() {
            None
        } else {
            return None;
        };
        let target = self.open_target(&initial.target_name?, chap_user, exports);
        target.is_err().then_some(ExportQuery::Volume)
    }

    /// Returns the account whose secret the request proves.
    fn proven_user<'a>(&self, pairs: &[(String, String)], exports: &'a Exports) -> Option<&'a str> {
        let Auth::Challenged(challenge) = &self.auth else { return None };
        let name = value_of(pairs, "CHAP_N")?;
        let answer = value_of(pairs, "CHAP_R")?;
        let account = exports.chap.iter().find(|account| challenge.verify(name, answer, account))?;
        Some(&account.user)
    }

    fn chap_user(&self) -> Option<&str> {
        if let Auth::Proven(user) = &self.auth { Some(user) } else { None }
    }

    /// Returns the canonical name and the volume of a target that the initiator may open.
    fn open_target(
        &self,
        name: &str,
        chap_user: Option<&str>,
        exports: &Exports,
    ) -> Result<(String, VolumeId), Refusal> {
        let (name, volume) = find_target(name, exports).ok_or(Refusal::NotFound)?;
        let connected = ConnectedClient { origin: &self.config.origin, chap_user };
        if exports.is_open_to(connected, volume) { Ok((name, volume)) } else { Err(Refusal::NotAClient) }
    }

    fn response(&self, pdu: &Pdu) -> Header {
        let mut header = Header::new(response::LOGIN);
        header.set(8, &pdu.header.0[8..16]);
        header.set(16, &pdu.header.0[16..20]);
        header
    }

    /// Processes one Login Request. Returns the text of the response, and the next stage if the login advances. The stages
    /// are security, operational and full feature, in that order. A login may skip one of the first two.
    fn decide(&mut self, pdu: &Pdu, exports: &Exports) -> Result<Decision, Refusal> {
        let flags = pdu.header.flags();
        let wants_transit = flags & FINAL != 0;
        let text_continues = flags & CONTINUE != 0;
        // Bits 2 and 3 of the flags hold the current stage, and bits 0 and 1 the requested one.
        let stage = (flags >> 2) & 3;
        let next = flags & 3;

        self.requests += 1;
        if self.requests > MAX_REQUESTS || (wants_transit && text_continues) {
            return Err(Refusal::InitiatorError);
        }
        //= RFC 7143 11.12.4
        let lowest_version = pdu.header.0[3];
        if lowest_version != 0 {
            return Err(Refusal::UnsupportedVersion);
        }
        if exports.not_joined {
            return Err(Refusal::ServiceUnavailable);
        }
        if self.config.needs_chap && exports.chap.is_empty() {
            return Err(Refusal::AuthorizationFailure);
        }

        // The text of a request may span several PDUs. Collect all of it before parsing.
        if self.text.len() + pdu.header.data_bytes() > MAX_TEXT_BYTES {
            return Err(Refusal::InitiatorError);
        }
        self.text.extend(pdu.text());
        if text_continues {
            return Ok(Decision { text: Vec::new(), transit: None });
        }

        let pairs = pairs(&core::mem::take(&mut self.text)).ok_or(Refusal::InitiatorError)?;
        let mut text = Vec::new();
        if self.initial_request.is_none() {
            // Adopt the stage of the first request. A login may begin with either the security or the
            // operational stage.
            self.stage = stage;
            let initial = parse_initial_request(pdu, &pairs)?;
            if initial.kind == SessionKind::Normal {
                //= RFC 7143 13.9
                push_pair(&mut text, "TargetPortalGroupTag", &format!("{PORTAL_GROUP}"));
            }
            self.initial_request = Some(initial);
        }

        if stage != self.stage {
            return Err(Refusal::InitiatorError);
        }
        match stage {
            SECURITY => self.security(&pairs, exports, &mut text)?,
            OPERATIONAL if self.authenticated(exports) => self.operational(&pairs, &mut text)?,
            OPERATIONAL => return Err(Refusal::AuthenticationFailed),
            _ => return Err(Refusal::InitiatorError),
        }

        // Each request checks the target again, because its clients may change during the login.
        let target_name = self.initial_request.as_ref().and_then(|initial| initial.target_name.as_deref());
        if let Some(name) = target_name.filter(|_| self.authenticated(exports)) {
            self.target = Some(self.open_target(name, self.chap_user(), exports)?);
        }

        if text.len() > LOGIN_RECEIVE_BYTES as usize {
            return Err(Refusal::InitiatorError);
        }

        if !wants_transit {
            return Ok(Decision { text, transit: None });
        }

        // Grant the transition only if it leads forward and the initiator is authenticated.
        let leads_forward = matches!(next, OPERATIONAL | FULL_FEATURE) && next > stage;
        if !leads_forward {
            return Err(Refusal::InitiatorError);
        }
        let transit = self.authenticated(exports).then_some(next);
        Ok(Decision { text, transit })
    }

    fn authenticated(&self, exports: &Exports) -> bool {
        match self.auth {
            Auth::Proven(_) => true,
            Auth::Open | Auth::NotNeeded => exports.chap.is_empty(),
            Auth::Chosen | Auth::Challenged(_) => false,
        }
    }

    //= RFC 7143 12.1
    /// Answers the keys of the security stage by appending to `text`. CHAP takes three requests: the initiator offers
    /// methods (`AuthMethod`), offers algorithms (`CHAP_A`) and gets a challenge, and then sends its name and response
    /// (`CHAP_N`, `CHAP_R`).
    fn security(
        &mut self,
        pairs: &[(String, String)],
        exports: &Exports,
        text: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let get = |key: &str| value_of(pairs, key);

        //= RFC 7143 12.1.3
        // Refuse mutual CHAP, which the initiator requests by sending `CHAP_I` or `CHAP_C`. This target has
        // no secret to authenticate itself with.
        if get("CHAP_C").is_some() || get("CHAP_I").is_some() {
            return Err(Refusal::AuthenticationFailed);
        }

        if let Some(offer) = get("AuthMethod") {
            let ours = if exports.chap.is_empty() { "None" } else { "CHAP" };
            if !matches!(self.auth, Auth::Open) || !offer.split(',').any(|method| method == ours) {
                return Err(Refusal::AuthenticationFailed);
            }
            push_pair(text, "AuthMethod", ours);
            self.auth = if exports.chap.is_empty() { Auth::NotNeeded } else { Auth::Chosen };
        }

        if let Some(algorithms) = get("CHAP_A") {
            if !matches!(self.auth, Auth::Chosen) || !algorithms.split(',').any(|a| a == MD5_ALGORITHM) {
                return Err(Refusal::AuthenticationFailed);
            }
            let challenge = Challenge::new(&self.config.entropy);
            push_pair(text, "CHAP_A", MD5_ALGORITHM);
            push_pair(text, "CHAP_I", &challenge.id());
            push_pair(text, "CHAP_C", &challenge.text());
            self.auth = Auth::Challenged(challenge);
        }

        if get("CHAP_R").is_some() {
            let user = self.proven_user(pairs, exports).ok_or(Refusal::AuthenticationFailed)?;
            self.auth = Auth::Proven(user.into());
        }

        // Pass all remaining keys on to the general negotiation.
        let security = ["AuthMethod", "CHAP_A", "CHAP_N", "CHAP_R"];
        let remaining = pairs.iter().filter(|(key, _)| !security.contains(&key.as_str()));
        let is_operational_stage = false;
        self.operational_pairs(remaining, text, is_operational_stage)
    }

    fn operational(&mut self, pairs: &[(String, String)], text: &mut Vec<u8>) -> Result<(), Refusal> {
        self.operational_pairs(pairs.iter(), text, true)?;
        if !self.declared {
            self.declared = true;
            push_pair(text, "MaxRecvDataSegmentLength", &MAX_RECEIVE_BYTES.to_string());
        }
        Ok(())
    }

    fn operational_pairs<'a>(
        &mut self,
        pairs: impl Iterator<Item = &'a (String, String)>,
        text: &mut Vec<u8>,
        operational: bool,
    ) -> Result<(), Refusal> {
        let kind = self.initial_request.as_ref().map_or(SessionKind::Normal, |l| l.kind);
        for (key, offer) in pairs {
            let answer = if operational || is_identity_key(key) {
                self.params.negotiate(key, offer, kind)
            } else {
                // Operational keys are not allowed in the security stage.
                KeyResponse::Value("NotUnderstood".to_string())
            };
            let known = answer != KeyResponse::Value("NotUnderstood".to_string());
            //= RFC 7143 6.3
            // A key may be negotiated only once.
            if known && !is_identity_key(key) && !self.settled.insert(key.clone()) {
                return Err(Refusal::InitiatorError);
            }
            match answer {
                KeyResponse::Value(value) => push_pair(text, key, &value),
                KeyResponse::Silent => {}
                KeyResponse::Invalid => return Err(Refusal::InitiatorError),
            }
        }
        Ok(())
    }

    fn establish(&mut self) -> Progress {
        let (Some(leading), Some(sequence)) = (self.initial_request.take(), self.sequence.take()) else {
            return Progress::Refused(Refusal::InvalidDuringLogin.close_reason());
        };
        let isid = leading.isid.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
        let login = SessionLogin {
            nexus: format!("{},i,0x{isid}", leading.initiator),
            initiator: leading.initiator,
            volume: self.target.as_ref().map(|(_, volume)| *volume),
            process: None,
            chap_user: self.chap_user().map(String::from),
        };
        let mut params = self.params.clone();
        params.finalise();
        Progress::Established(Established {
            params,
            kind: leading.kind,
            sequence,
            max_receive_bytes: if self.declared { MAX_RECEIVE_BYTES } else { LOGIN_RECEIVE_BYTES },
            target: self.target.take(),
            login,
            origin: self.config.origin.clone(),
        })
    }
}

/// The response text and the next stage, if the stage changes.
struct Decision {
    text: Vec<u8>,
    transit: Option<u8>,
}

fn value_of<'a>(pairs: &'a [(String, String)], key: &str) -> Option<&'a str> {
    pairs.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
}

/// Returns true for the keys that name the initiator, the target and the session type. They are valid in any
/// login stage, because a login may skip the security stage.
fn is_identity_key(key: &str) -> bool {
    matches!(key, "InitiatorName" | "InitiatorAlias" | "TargetName" | "SessionType")
}

//= RFC 7143 6.3, 13.4, 13.5, 13.21
/// Parses and validates the first login request.
fn parse_initial_request(pdu: &Pdu, pairs: &[(String, String)]) -> Result<InitialRequest, Refusal> {
    let get = |key: &str| value_of(pairs, key);

    // Refuse a non-zero session handle (TSIH), which refers to an existing session. Adding or resuming a
    // connection is not supported.
    if pdu.header.u16(14) != 0 {
        return Err(Refusal::SessionDoesNotExist);
    }

    let initiator = get("InitiatorName").filter(|name| !name.is_empty()).ok_or(Refusal::MissingParameter)?;

    // RFC 7143 limits a name to 223 bytes.
    if initiator.len() > 223 {
        return Err(Refusal::InitiatorError);
    }

    let kind = match get("SessionType") {
        None | Some("Normal") => SessionKind::Normal,
        Some("Discovery") => SessionKind::Discovery,
        Some(_) => return Err(Refusal::SessionTypeNotSupported),
    };
    let target_name = match kind {
        SessionKind::Discovery => None,
        SessionKind::Normal => Some(get("TargetName").ok_or(Refusal::MissingParameter)?.to_string()),
    };

    // The ISID is the initiator's part of the session identifier.
    let mut isid = [0; 6];
    isid.copy_from_slice(&pdu.header.0[8..14]);
    Ok(InitialRequest { initiator: initiator.to_string(), isid, kind, target_name })
}
