//! Power cuts at the steps of compactions and compressions.

use futures_util::future::select_all;

use super::holdings::Holdings;
use crate::layout::{METAS, Node};

/// The coverage mark of each step, and the kind of the fault there.
const STEPS: [(&str, &str); 7] = [
    ("compaction has copied a part", "power cut while a compaction copies"),
    ("compaction's copies are not committed yet", "power cut before a compaction's commit"),
    ("compaction is not reported yet", "power cut after a compaction's commit"),
    ("chunk is sampled", "power cut after the samples"),
    ("new shards are written", "power cut before the read-back"),
    ("frames are verified", "power cut before a compression's commit"),
    ("end of a slot is punched out", "power cut in a punch"),
];

/// Waits until a chunkserver reaches one of a few steps, and cuts its power. In some cases the leader or all other chunkservers
/// lose theirs too. Returns the nodes that are down.
pub(super) async fn cut_at_a_step(holdings: &Holdings) -> Vec<Node> {
    let cluster = &holdings.cluster;
    let draw = &cluster.draw;
    let chunkservers = Vec::from_iter((0..cluster.shape.layout.chunkservers()).map(Node::Chunk));
    let steps = [*draw.pick(&STEPS), *draw.pick(&STEPS[..6])];
    let trap = async |node: Node, (mark, kind)| {
        cluster.simulation.trap(&node.name(), mark).await;
        (node, kind)
    };
    let traps = chunkservers.iter().flat_map(|node| steps.map(|step| Box::pin(trap(*node, step))));
    let ((trapped, kind), _, others) = select_all(traps).await;
    drop(others);
    // Another trap may have sprung at the same moment.
    chunkservers.iter().for_each(|node| cluster.simulation.resume(&node.name()));
    let leader = cluster.metas().iter().position(|meta| meta.as_ref().is_some_and(|meta| meta.replica().is_leader()));
    let down = match draw.weighted(&[6.0, 2.0, 1.0, 1.0]) {
        0 => vec![trapped],
        1 => leader.map(Node::Meta).into_iter().chain([trapped]).collect(),
        2 => chunkservers,
        _ => (0..METAS).map(Node::Meta).chain(chunkservers).collect(),
    };
    cluster.fault(kind, &format!("{kind} of {}: {down:?}", trapped.name()));
    down.iter().for_each(|node| cluster.crash(*node));
    down
}
