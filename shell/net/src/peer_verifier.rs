//! Verifies a peer's certificate.
//!
//! A peer whose key is in the roster may come with any authority, because the key identifies it. Hosts can thus change
//! their authority in any order. Every other peer needs this host's authority even to be told why it is refused.

use crate::ca::dns_names;
use crate::identity::{CurrentKey, roots};
use crate::name;
use crate::roster::{Members, Membership, key_of};
use crate::signatures::signature_methods;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DistinguishedName, Error, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::fmt;
use std::sync::Arc;

/// The verifier for both ends of a connection between hosts.
pub(crate) struct PeerVerifier {
    provider: Arc<CryptoProvider>,
    own: Arc<CurrentKey>,
    members: Members,
}

impl PeerVerifier {
    pub(crate) fn new(provider: Arc<CryptoProvider>, own: Arc<CurrentKey>, members: Members) -> Self {
        Self { provider, own, members }
    }

    fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        self.provider.signature_verification_algorithms
    }

    fn roots_for(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
    ) -> Result<Arc<RootCertStore>, Error> {
        let named = dns_names(peer).iter().find_map(|it| name::parse_host_name(it));
        let is_member = named
            .zip(self.members.roster())
            .is_some_and(|((_, host), roster)| roster.membership(host, key_of(peer)) == Membership::Member);
        match chain.first().filter(|_| is_member) {
            Some(authority) => roots(&authority.clone().into_owned()),
            None => roots(&self.own.authority()),
        }
    }
}

impl fmt::Debug for PeerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerVerifier")
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        WebPkiServerVerifier::builder_with_provider(self.roots_for(peer, chain)?, self.provider.clone())
            .build()
            .map_err(|error| Error::General(error.to_string()))?
            .verify_server_cert(peer, &[], name, ocsp, now)
    }

    signature_methods!();
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        peer: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        WebPkiClientVerifier::builder_with_provider(self.roots_for(peer, chain)?, self.provider.clone())
            .build()
            .map_err(|error| Error::General(error.to_string()))?
            .verify_client_cert(peer, &[], now)
    }

    signature_methods!();
}
