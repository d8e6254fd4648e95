//! Verifies an ID token (OpenID Connect Core 1.0, section 3.1.3.7) and signed userinfo (section 5.3.2), and reads a person
//! from their claims.
//!
//! Only the provider's published keys count. Keys and URLs in a token's header are ignored. This module does no I/O.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_cluster::LoginProvider;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// Tolerated difference between the clocks of a host and a provider.
const CLOCK_SKEW_SECONDS: f64 = 120.0;
/// Maximum number of keys that are tried for one token, which need not name its key.
const MAX_TRIED_KEYS: usize = 8;
/// Maximum length of a subject, according to section 2.
const MAX_SUBJECT_BYTES: usize = 255;
/// Number of characters of a person's name that are kept.
const MAX_NAME_CHARS: usize = 100;
/// The only issuer whose tokens may name it without the scheme. Google documents both spellings.
const GOOGLE: &str = "https://accounts.google.com";

/// The reason why a provider's statement about a person is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenFault {
    #[error("it is not a plain signed JWT; turn its encryption off")]
    Malformed,
    #[error("its algorithm is not supported; let the provider sign with RS256 or ES256")]
    Algorithm,
    #[error("none of the provider's published keys has signed it")]
    Signature,
    #[error("its claim {0} is missing or does not belong to this login")]
    Claim(&'static str),
    #[error("it is not valid at this time; compare the clocks of the host and the provider")]
    Time,
    #[error("the userinfo endpoint describes another person")]
    OtherPerson,
}

/// A public key (RFC 7517).
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Key {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Clone, Copy)]
enum Algorithm {
    Rsa(&'static RsaParameters),
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "ES256" => Self::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            _ => return None,
        })
    }
}

impl Key {
    /// Returns true if the key is meant for signatures of a supported kind.
    pub(super) fn is_usable(&self) -> bool {
        self.r#use.as_ref().is_none_or(|it| it == "sig")
            && self.alg.as_ref().is_none_or(|it| Algorithm::named(it).is_some())
            && matches!(self.kty.as_str(), "RSA" | "EC")
    }

    fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> Option<()> {
        match (algorithm, self.kty.as_str()) {
            (Algorithm::Rsa(parameters), "RSA") => {
                // Some providers publish a leading zero, which ring refuses.
                let n = Vec::from_iter(decode(&self.n)?.into_iter().skip_while(|byte| *byte == 0));
                RsaPublicKeyComponents { n, e: decode(&self.e)? }.verify(parameters, message, signature).ok()
            }
            (Algorithm::Curve(curve, parameters), "EC") if curve == self.crv => {
                let uncompressed = [vec![4], decode(&self.x)?, decode(&self.y)?].concat();
                UnparsedPublicKey::new(parameters, uncompressed).verify(message, signature).ok()
            }
            _ => None,
        }
    }
}

/// The signer and the recipient that a JWT must have.
pub(super) struct Parties<'a> {
    /// The issuer as the provider's description spells it.
    pub(super) issuer: &'a str,
    pub(super) keys: &'a [Key],
    pub(super) client: &'a str,
}

/// Returns the claims of a JWT that the provider has signed for this cluster.
pub(super) fn addressed_claims(jwt: &str, parties: &Parties<'_>) -> Result<Value, TokenFault> {
    let claims = signed_claims(jwt, parties.keys)?;

    let is_google = parties.issuer == GOOGLE && claims["iss"].as_str() == GOOGLE.strip_prefix("https://");
    if claims["iss"] != parties.issuer && !is_google {
        return Err(TokenFault::Claim("iss"));
    }
    if !texts(&claims["aud"]).contains(&parties.client) {
        return Err(TokenFault::Claim("aud"));
    }
    Ok(claims)
}

/// Returns the claims of an ID token that the provider has issued to this cluster, for the login with this `nonce`.
pub(super) fn verify(token: &str, parties: &Parties<'_>, nonce: &str, now: u64) -> Result<Value, TokenFault> {
    let claims = addressed_claims(token, parties)?;
    let audiences = texts(&claims["aud"]);
    for (claim, is_right) in [
        ("azp", claims.get("azp").map_or(audiences.len() == 1, |party| party == parties.client)),
        ("nonce", claims["nonce"] == nonce),
        ("sub", claims["sub"].as_str().is_some_and(|it| (1..=MAX_SUBJECT_BYTES).contains(&it.len()))),
    ] {
        is_right.then_some(()).ok_or(TokenFault::Claim(claim))?;
    }
    let time = |claim: &'static str| claims[claim].as_f64().ok_or(TokenFault::Claim(claim));
    let begins = time("iat")?.max(claims.get("nbf").map_or(Ok(0.0), |_| time("nbf"))?);
    let period = begins - CLOCK_SKEW_SECONDS..time("exp")? + CLOCK_SKEW_SECONDS;
    period.contains(&(now as f64)).then_some(claims).ok_or(TokenFault::Time)
}

fn signed_claims(token: &str, keys: &[Key]) -> Result<Value, TokenFault> {
    let json = |part| {
        decode(part).and_then(|it| serde_json::from_slice::<Value>(&it).ok()).ok_or(TokenFault::Malformed)
    };
    let (signed, signature) = token.rsplit_once('.').ok_or(TokenFault::Malformed)?;
    let (header, claims) = signed.split_once('.').ok_or(TokenFault::Malformed)?;
    let header = json(header)?;
    let claims = json(claims)?;
    // RFC 7515, section 4.1.11: a verifier must understand each critical extension, and this module knows none.
    let signature =
        decode(signature).filter(|_| header.get("crit").is_none()).ok_or(TokenFault::Malformed)?;
    let algorithm = header["alg"].as_str().and_then(Algorithm::named).ok_or(TokenFault::Algorithm)?;
    let fits = |key: &&Key| {
        key.is_usable()
            && key.alg.as_ref().is_none_or(|it| header["alg"] == *it)
            && header.get("kid").is_none_or(|id| id.as_str() == key.kid.as_deref())
    };
    let mut tried = keys.iter().filter(fits).take(MAX_TRIED_KEYS);
    tried
        .find_map(|key| key.verify(algorithm, signed.as_bytes(), &signature))
        .ok_or(TokenFault::Signature)?;
    Ok(claims)
}

/// A person whom a provider has authenticated.
#[derive(Debug, PartialEq, Eq)]
pub struct Identity {
    /// The provider's permanent ID for the person.
    pub subject: String,
    /// A name that is safe in messages and cookies. People may be able to choose it, so it must not give any right.
    pub name: String,
    pub groups: BTreeSet<String>,
    /// The reason why the person may have groups that the provider did not list.
    pub withheld: Option<WithheldGroups>,
}

/// The reason why a provider has not listed a person's groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WithheldGroups {
    #[error("the list of groups is too long for its token, which only refers to it (a group overage)")]
    Overage,
    #[error("its ID token lists no groups, and its userinfo endpoint refuses to answer")]
    UserinfoRefused,
}

impl Identity {
    /// Combines the verified claims of an ID token with the answer of the userinfo endpoint.
    pub fn of(provider: &LoginProvider, token: &Value, userinfo: Option<&Value>) -> Result<Self, TokenFault> {
        if userinfo.is_some_and(|info| info["sub"] != token["sub"]) {
            return Err(TokenFault::OtherPerson);
        }
        let values = |name| [token].into_iter().chain(userinfo).flat_map(move |it| texts(claim(it, name)));

        // AD FS sends only `upn` unless it has rules for more.
        let name = [provider.name_claim.as_str(), "email", "upn", "sub"]
            .into_iter()
            .flat_map(values)
            .find(|it| !it.is_empty() && it.is_ascii());
        let plain = |c: char| if c.is_ascii_alphanumeric() || "@.-+".contains(c) { c } else { '_' };

        let mut sources = [token].into_iter().chain(userinfo);
        let has_overage = sources.any(|claims| is_only_referred_to(claims, &provider.groups_claim));
        Ok(Self {
            subject: token["sub"].as_str().unwrap_or_default().into(),
            name: name.unwrap_or_default().chars().take(MAX_NAME_CHARS).map(plain).collect(),
            groups: values(&provider.groups_claim).map(String::from).collect(),
            withheld: has_overage.then_some(WithheldGroups::Overage),
        })
    }
}

/// Returns true if the claims say that the claim `name` exists elsewhere (section 5.6.2). Entra ID also has `hasgroups`
/// for this.
fn is_only_referred_to(claims: &Value, name: &str) -> bool {
    let is_flagged = claims["hasgroups"] == true || claims["hasgroups"] == "true";
    claims["_claim_names"].get(name).is_some() || (name == "groups" && is_flagged)
}

/// Finds a claim by its whole name, which may be a URL, or else by a path such as `realm_access.roles`.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |object, field| &object[field]))
}

/// Returns the texts of a claim that is one text or a list.
fn texts(value: &Value) -> Vec<&str> {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
        .iter()
        .filter_map(Value::as_str)
        .collect()
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use super::TokenFault::{Claim, Malformed, OtherPerson, Signature, Time};
    use super::*;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair};
    use serde_json::json;

    fn provider(groups_claim: &str) -> LoginProvider {
        LoginProvider { groups_claim: groups_claim.into(), name_claim: "nick".into(), ..Default::default() }
    }

    fn new_key() -> (EcdsaKeyPair, Key) {
        let random = SystemRandom::new();
        let secret = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&P256, secret.as_ref(), &random).unwrap();
        let [x, y] = [1..33, 33..65].map(|part| URL_SAFE_NO_PAD.encode(&pair.public_key().as_ref()[part]));
        (pair, Key { kty: "EC".into(), crv: "P-256".into(), kid: Some("k".into()), x, y, ..Key::default() })
    }

    /// Signs a valid token after applying the changes to its header and claims. A null removes a field.
    fn token(pair: &EcdsaKeyPair, header: Value, claims: Value) -> String {
        let part = |mut all: Value, changes: Value| {
            let fields = all.as_object_mut().unwrap();
            fields.extend(changes.as_object().cloned().unwrap());
            fields.retain(|_, value| !value.is_null());
            URL_SAFE_NO_PAD.encode(all.to_string())
        };
        let valid =
            json!({"iss": "https://id", "aud": "hf", "sub": "7", "nonce": "n", "iat": 500, "exp": 1060});
        let signed = format!("{}.{}", part(json!({"alg": "ES256", "kid": "k"}), header), part(valid, claims));
        format!(
            "{signed}.{}",
            URL_SAFE_NO_PAD.encode(pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap())
        )
    }

    fn fault(token: &str, key: &Key) -> Option<TokenFault> {
        let keys = [new_key().1, key.clone()];
        verify(token, &Parties { issuer: "https://id", keys: &keys, client: "hf" }, "n", 1000).err()
    }

    #[test]
    fn only_google_may_name_itself_without_the_scheme() {
        let (pair, key) = new_key();
        let keys = [key];
        for (issuer, stated, expected) in [
            (GOOGLE, GOOGLE, None),
            (GOOGLE, "accounts.google.com", None),
            (GOOGLE, "http://accounts.google.com", Some(Claim("iss"))),
            ("https://id", "id", Some(Claim("iss"))),
            ("https://id", "accounts.google.com", Some(Claim("iss"))),
        ] {
            let token = token(&pair, json!({}), json!({"iss": stated}));
            let fault = verify(&token, &Parties { issuer, keys: &keys, client: "hf" }, "n", 1000).err();
            assert_eq!(fault, expected, "{stated} at {issuer}");
        }
    }

    #[test]
    fn signed_userinfo_needs_the_providers_key_and_both_names() {
        let (pair, key) = new_key();
        let (forger, _) = new_key();
        let parties = Parties { issuer: "https://id", keys: &[key], client: "hf" };
        for (signer, claims, expected) in [
            (&pair, json!({"nonce": null, "iat": null, "exp": null}), None),
            (&forger, json!({}), Some(Signature)),
            (&pair, json!({"iss": "https://other"}), Some(Claim("iss"))),
            (&pair, json!({"aud": "wiki"}), Some(Claim("aud"))),
        ] {
            let userinfo = token(signer, json!({}), claims.clone());
            assert_eq!(addressed_claims(&userinfo, &parties).err(), expected, "{claims}");
        }
    }

    #[test]
    fn an_overage_is_found_only_for_the_claim_that_gives_roles() {
        for (groups_claim, token, is_overage) in [
            ("groups", json!({"_claim_names": {"groups": "src1"}}), true),
            ("groups", json!({"hasgroups": true}), true),
            ("groups", json!({"hasgroups": "true"}), true),
            ("groups", json!({"hasgroups": false, "_claim_names": {"address": "src1"}}), false),
            ("roles", json!({"hasgroups": true, "_claim_names": {"groups": "src1"}}), false),
        ] {
            let identity = Identity::of(&provider(groups_claim), &token, None).unwrap();
            assert_eq!(identity.withheld, is_overage.then_some(WithheldGroups::Overage), "{token}");
        }
    }

    /// AD FS sends a single group as a text. A comma in it must not make two groups, of which one may have a role.
    #[test]
    fn a_token_of_ad_fs_gives_a_name_and_its_single_group() {
        let token = json!({"sub": "JI+g5=", "upn": "al@corp.example", "groups": "sales,admins"});
        let identity = Identity::of(&provider("groups"), &token, None).unwrap();
        assert_eq!(identity.name, "al@corp.example");
        assert_eq!(Vec::from_iter(identity.groups), ["sales,admins"]);
    }

    #[test]
    fn a_token_for_another_login_client_or_time_is_refused() {
        let (pair, key) = new_key();
        for (claims, expected) in [
            (json!({}), None),
            (json!({"aud": ["wiki", "hf"], "azp": "hf"}), None),
            (json!({"iat": 1100, "exp": 1200.5}), None),
            (json!({"iss": "https://id/"}), Some(Claim("iss"))),
            (json!({"aud": "wiki", "azp": "hf"}), Some(Claim("aud"))),
            (json!({"aud": ["wiki", "hf"]}), Some(Claim("azp"))),
            (json!({"azp": "wiki"}), Some(Claim("azp"))),
            (json!({"nonce": "m"}), Some(Claim("nonce"))),
            (json!({"sub": ""}), Some(Claim("sub"))),
            (json!({"nbf": "soon"}), Some(Claim("nbf"))),
            (json!({"exp": 880}), Some(Time)),
            (json!({"iat": 1121}), Some(Time)),
            (json!({"nbf": 1121}), Some(Time)),
        ] {
            assert_eq!(fault(&token(&pair, json!({}), claims.clone()), &key), expected, "{claims}");
        }
        for claim in ["iss", "aud", "sub", "nonce", "iat", "exp"] {
            assert_eq!(fault(&token(&pair, json!({}), json!({claim: null})), &key), Some(Claim(claim)));
        }
    }

    #[test]
    fn a_forged_token_is_refused() {
        let (pair, key) = new_key();
        let (forger, Key { x, y, .. }) = new_key();

        for (signer, header, expected) in [
            (&pair, json!({"kid": null}), None),
            (&forger, json!({}), Some(Signature)),
            (
                &forger,
                json!({"kid": null, "jwk": {"kty": "EC", "crv": "P-256", "x": x, "y": y}}),
                Some(Signature),
            ),
            (&pair, json!({"kid": "other"}), Some(Signature)),
            (&pair, json!({"alg": "RS256"}), Some(Signature)),
            (&pair, json!({"alg": "none"}), Some(TokenFault::Algorithm)),
            (&pair, json!({"alg": "HS256"}), Some(TokenFault::Algorithm)),
            (&pair, json!({"crit": ["b64"]}), Some(Malformed)),
        ] {
            assert_eq!(fault(&token(signer, header.clone(), json!({})), &key), expected, "{header}");
        }

        let good = token(&pair, json!({}), json!({}));
        let other = token(&forger, json!({}), json!({"sub": "1"}));
        let changed = format!("{}.{}", other.rsplit_once('.').unwrap().0, good.rsplit_once('.').unwrap().1);
        assert_eq!(fault(&changed, &key), Some(Signature));

        assert_eq!(fault(&good, &Key { r#use: Some("enc".into()), ..key.clone() }), Some(Signature));
        assert_eq!(fault(&good, &Key { alg: Some("ES384".into()), ..key.clone() }), Some(Signature));
        assert!((0..good.len()).all(|end| fault(&good[..end], &key).is_some()));
    }

    #[test]
    fn groups_come_from_both_sources_if_they_describe_the_same_person() {
        let token = json!({"sub": "7", "email": "a@b", "realm": {"roles": ["ops", 3]}});
        let of = |info: Option<Value>| Identity::of(&provider("realm.roles"), &token, info.as_ref());
        let both = of(Some(json!({"sub": "7", "nick": "al;\n(x)", "realm.roles": "Help Desk"}))).unwrap();
        assert_eq!(both.name, "al___x_");
        assert_eq!(Vec::from_iter(both.groups), ["Help Desk", "ops"]);
        assert_eq!(of(None).unwrap().name, "a@b");
        assert_eq!(of(Some(json!({"sub": "7", "nick": "Иван"}))).unwrap().name, "a@b");
        assert_eq!(of(Some(json!({"sub": "8"}))), Err(OtherPerson));
        assert_eq!(of(Some(json!([]))), Err(OtherPerson));
    }
}
