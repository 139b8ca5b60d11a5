//! The admin ports on which a command can go on when the one that it was given no longer answers. No IO happens here.
//!
//! Invariant: a request goes no way that is less protected than the given one. In particular, a command that was given a
//! plain port on the loopback sends nothing across the network.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;

/// What a process knows beyond `--admin-addr`. Its clients share it through their clones of the flags.
#[derive(Clone, Debug, Default)]
pub struct AdminPorts(Rc<RefCell<LearntPorts>>);

#[derive(Debug, Default)]
struct LearntPorts {
    /// `HOST:PORT` of nodes, as the cluster last named them.
    nodes: Vec<String>,
    /// The one that is used in place of the given address.
    detour: Option<String>,
}

impl AdminPorts {
    /// Replaces the nodes, so that the address of a removed one is not called again. An empty list changes nothing.
    /// `nodes` must have come from the cluster by an authenticated channel.
    pub fn learn(&self, given: &str, is_tls: bool, mut nodes: Vec<String>) {
        if nodes.is_empty() {
            return;
        }
        let is_local = is_loopback(host_of(given));
        nodes.retain(|node| node != given && (is_loopback(host_of(node)) == is_local || is_local && is_tls));
        let mut learnt = self.0.borrow_mut();
        learnt.detour.take_if(|detour| !nodes.contains(detour));
        if learnt.nodes != nodes {
            tracing::debug!(?nodes, "the admin ports of the nodes have changed");
        }
        learnt.nodes = nodes;
    }

    /// The address that is used in place of the given one.
    pub fn detour(&self) -> Option<String> {
        self.0.borrow().detour.clone()
    }

    /// All addresses in the order in which they are tried, beginning with the one in use.
    pub fn in_turn(&self, given: &str) -> Vec<String> {
        let learnt = self.0.borrow();
        let mut all = Vec::from_iter([given.to_owned()].into_iter().chain(learnt.nodes.iter().cloned()));
        let in_use = all.iter().position(|address| Some(address) == learnt.detour.as_ref());
        all.rotate_left(in_use.unwrap_or(0));
        all
    }

    /// Makes `address` the first that is tried.
    pub fn prefer(&self, given: &str, address: &str) {
        self.0.borrow_mut().detour = (address != given).then(|| address.to_owned());
    }

    /// Turns from an address that has failed a request to the next, unless another request has done so.
    pub fn pass_over(&self, given: &str, failed: &str) {
        if let [first, next, ..] = &self.in_turn(given)[..]
            && first == failed
        {
            self.prefer(given, next);
        }
    }
}

/// The host of `HOST:PORT`.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

pub fn is_loopback(host: &str) -> bool {
    let bare = host.trim_matches(['[', ']']);
    bare.eq_ignore_ascii_case("localhost") || bare.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::AdminPorts;

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn plain_requests_that_were_to_stay_on_this_machine_do_not_leave_it() {
        let tried = |given, is_tls| {
            let ports = AdminPorts::default();
            ports.learn(given, is_tls, list("127.0.0.1:2 10.0.0.2:1"));
            ports.in_turn(given).join(" ")
        };
        assert_eq!(tried("localhost:1", false), "localhost:1 127.0.0.1:2");
        assert_eq!(tried("localhost:1", true), "localhost:1 127.0.0.1:2 10.0.0.2:1");
        assert_eq!(tried("10.0.0.1:1", false), "10.0.0.1:1 10.0.0.2:1");
    }

    #[test]
    fn a_failed_node_is_tried_last_and_a_removed_one_is_forgotten() {
        let ports = AdminPorts::default();
        ports.learn("a:1", false, list("a:1 b:1 c:1"));
        ports.pass_over("a:1", "a:1");
        ports.pass_over("a:1", "a:1");
        ports.learn("a:1", false, Vec::new());
        assert_eq!(ports.in_turn("a:1"), list("b:1 c:1 a:1"));
        ports.learn("a:1", false, list("c:1 d:1"));
        assert_eq!(ports.in_turn("a:1"), list("a:1 c:1 d:1"));
    }
}
