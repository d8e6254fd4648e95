//! API handlers for joining the cluster and for the CHAP credentials of initiators.

use super::disks::check_may_wipe;
use super::{NodeBackend, unexpected_result};
use crate::control::{RETRY_DELAY, admin, unix_seconds};
use holdfast_api::backend::Answer;
use holdfast_api::chap::{Logins, SetChap};
use holdfast_api::joining::{JoinAnswer, JoinRequest, Joining, Peer, Token};
use holdfast_api::token::{self, JOIN_TOKEN_HOURS, JoinToken, Secret};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    AccessCommand, Chap, ClusterMap, Command, CommandError, CommandResult, NewNode, Node, NodeCommand,
    SessionCommand, TokenHash, UnixSeconds,
};
use holdfast_events::{AccessAction, ClusterAction};
use holdfast_net::roster::key_hash;
use holdfast_net::{Authority, CaPin};
use holdfast_types::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which a join request waits for the cluster's first start.
const START_TIMEOUT: Duration = Duration::from_secs(5);

impl NodeBackend {
    /// Fails unless the join token can admit a node, and returns the map that shows this. Anyone can send a
    /// join request, so a wrong token must not cause a write to the control plane.
    async fn check_token(&self, hash: TokenHash) -> Result<Arc<ClusterMap>, ApiError> {
        let arrived = Instant::now();
        if !self.0.map().tokens.contains_key(&hash) {
            // The token may be so new that this node does not know it. All requests that are waiting share one
            // query to the leader.
            let mut last_lookup = self.0.join_lookup.lock().await;
            let began = Instant::now();
            if last_lookup.is_none_or(|last| last < arrived) {
                self.confirmed_map().await?;
                *last_lookup = Some(began);
            }
        }
        let map = self.0.map();
        let token = map.tokens.get(&hash).ok_or(CommandError::NoSuchToken)?;
        // A node may repeat its join until it first starts, or until the token expires.
        let has_not_started = |node: &NodeId| map.nodes.get(node).is_some_and(|n| n.incarnation.0 == 0);
        match token.used.filter(|node| !has_not_started(node)) {
            _ if token.expires <= unix_seconds() => Err(CommandError::TokenExpired.into()),
            Some(by) => Err(CommandError::TokenUsed { by }.into()),
            None => Ok(map),
        }
    }

    async fn join_node(&self, request: JoinRequest) -> Result<JoinAnswer, ApiError> {
        let shared = &self.0;
        let bad =
            |what: &str| ApiError::new(ErrorKind::Invalid, format!("the join request's {what} is invalid"));
        let secret = Secret::from_hex(&request.secret).ok_or_else(|| bad("secret"))?;
        let key = token::from_hex(&request.public_key).ok_or_else(|| bad("public key"))?;
        let ip: std::net::IpAddr = request.address.parse().map_err(|_| bad("address"))?;
        let address = std::net::SocketAddr::new(ip, request.node_port).to_string();
        // The API opens before the first node has recorded the token that `holdfast init` printed. That has
        // happened once any node has started.
        let has_started = async {
            while shared.map().nodes.values().all(|node| node.incarnation.0 == 0) {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        tokio::time::timeout(START_TIMEOUT, has_started).await.map_err(|_| {
            ApiError::new(ErrorKind::Unavailable, "the cluster is still starting")
                .hint("try again in a moment")
        })?;
        let hash = TokenHash(secret.hash());
        let before = self.check_token(hash).await?;
        let admin = admin::current(shared).ok_or_else(|| {
            let what = "this node does not have the cluster's admin token yet, which was just replaced";
            ApiError::new(ErrorKind::Unavailable, what).hint("try again in a moment")
        })?;
        if !request.disks_to_wipe.is_empty() {
            let map = self.confirmed_map().await?;
            let ids: BTreeSet<&String> = request.disks_to_wipe.iter().collect();
            let mut known = map.disks.keys().filter(|id| ids.contains(&id.to_string()));
            known.try_for_each(|id| check_may_wipe(&map, *id))?;
        }
        let new = NewNode { name: request.name.clone(), address, key: key_hash(&key) };
        let command = Command::Node(NodeCommand::Join { hash, now: unix_seconds(), node: new });
        let CommandResult::Node(node) = self.propose(command).await? else { return Err(unexpected_result()) };
        let internal = |e: &dyn std::fmt::Display| ApiError::new(ErrorKind::Internal, e.to_string());
        let authority = Authority::load(&shared.dir.identity()).map_err(|e| internal(&e))?;
        let certificate = authority.issue(node, &key).map_err(|e| internal(&e))?;
        self.audit(ClusterAction::NodeJoined { node, name: request.name.clone() });
        Ok(JoinAnswer {
            cluster: before.cluster.to_string(),
            cluster_name: before.name.clone(),
            node: node.0,
            certificate,
            authority: authority.certificate_pem().into(),
            authority_key: authority.key_pem(),
            admin_token: admin.to_string(),
            peers: before.nodes.values().map(|n| (n.id.0, peer(n))).collect(),
            format: before.format.0,
        })
    }
}

/// Returns the details that a joining node needs about an existing node.
fn peer(node: &Node) -> Peer {
    Peer { address: node.address.clone(), key: node.key }
}

impl Joining for NodeBackend {
    fn create_token(&self) -> Answer<'_, Token> {
        Box::pin(async move {
            let secret = Secret::generate();
            let expires = UnixSeconds(unix_seconds().0 + JOIN_TOKEN_HOURS * 3600);
            self.propose(Command::Access(AccessCommand::CreateJoinToken {
                hash: TokenHash(secret.hash()),
                expires,
            }))
            .await?;
            let pin = CaPin::from_certificate(self.0.identity.authority());
            let token = JoinToken { address: self.0.config.join_address(), pin, secret }.to_string();
            self.audit(AccessAction::JoinTokenCreated);
            let command = format!("holdfast join {token} --addr ADDRESS --disk PATH");
            Ok(Token { token, expires_ms: expires.as_millis(), command })
        })
    }
    fn join(&self, request: JoinRequest) -> Answer<'_, JoinAnswer> {
        Box::pin(self.join_node(request))
    }
}

impl Logins for NodeBackend {
    fn set_chap(&self, chap: Option<SetChap>) -> Answer<'_, ()> {
        Box::pin(async move {
            let action = if chap.is_some() { AccessAction::ChapSet } else { AccessAction::ChapRemoved };
            let chap = chap.map(|c| Chap { user: c.user, secret: c.secret });
            self.propose(Command::Session(SessionCommand::SetChap { chap })).await?;
            self.audit(action);
            Ok(())
        })
    }
}
