//! The port on which the other site calls. It serves nothing else, and accepts no caller while there is neither a peer
//! nor a pairing token.

use std::rc::Rc;
use std::time::Duration;

use platform::net::Listener;
use proto::service::{Answer, Request, class, code};
use proto::site::rows::SiteRow;
use rpc::budget::Budget;
use rpc::call::{Handler, Reply};
use rpc::incarnation::Incarnation;
use rpc::server::{LOOK_AGAIN, ServerConfig};
use types::ids::ClusterId;

use super::Sender;
use crate::context::SiteContext;
use crate::error::Result;
use crate::link::credentials;

/// The memory budget of the port. It can be small, because no request has a payload.
const BUDGET_BYTES: usize = 1 << 20;
const SLOW: Duration = Duration::from_secs(20);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves in a task, for as long as the process lives.
pub fn spawn(context: &Rc<SiteContext>, listener: Listener) {
    context.platform().tasks().spawn(serve(Rc::clone(context), listener)).detach();
}

async fn serve(context: Rc<SiteContext>, listener: Listener) {
    let sender = Rc::new(Sender::new(&context));
    let mut known = None;
    loop {
        let Ok(stream) = listener.accept().await.inspect_err(|error| tracing::warn!(%error, "accepting failed")) else {
            context.clock().sleep(ACCEPT_PAUSE).await;
            continue;
        };
        match current_config(&context, &mut known).await {
            Ok(Some(config)) => {
                let handler = handler(&sender, config.cluster.0);
                rpc::server::spawn_connection(context.platform(), stream, config, handler);
            }
            Ok(None) => tracing::debug!(
                peer = stream.peer_addr(),
                "a site was turned away: there is neither a peer nor a token"
            ),
            Err(error) => tracing::debug!(peer = stream.peer_addr(), %error, "a site was turned away"),
        }
    }
}

/// `known` keeps the settings for as long as the row is the same.
async fn current_config(
    context: &SiteContext,
    known: &mut Option<(SiteRow, ServerConfig)>,
) -> Result<Option<ServerConfig>> {
    let site = context.meta.site().await?;
    if site.link == 0 {
        return Ok(None);
    }
    if known.as_ref().is_none_or(|(row, _)| *row != site) {
        let own = credentials::open(context.objects.accounts(), &site).await?;
        let config = ServerConfig {
            cluster: ClusterId(site.link),
            tls: Some(credentials::tls(site.link, &own, site.peer.as_ref().map_or("", |peer| &peer.authority))?),
            secret: own.secret,
            incarnation: Incarnation::default(),
            revocations: Default::default(),
            refusal_log: Default::default(),
            budget: Budget::new(BUDGET_BYTES),
            slow: SLOW,
            look_again: LOOK_AGAIN,
        };
        *known = Some((site, config));
    }
    Ok(known.as_ref().map(|(_, config)| config.clone()))
}

fn handler(sender: &Rc<Sender>, link: u64) -> Handler {
    let sender = Rc::clone(sender);
    Rc::new(move |call| {
        let sender = Rc::clone(&sender);
        Box::pin(async move {
            let Request::Site(request) = call.body else {
                return Reply::failed(class::GIVE_UP, code::NOT_PERMITTED, "this port serves only the other site");
            };
            match sender.answer(link, *request).await {
                Ok((answer, payload)) => Reply { answer: Answer::Site(Box::new(answer)), payload },
                Err(error) => Reply::of(Answer::Failed(error.into_failure())),
            }
        })
    })
}
