//! Shortens the sealed chunks that repair cannot read to their end, if nothing acknowledged lies there.

use std::rc::Rc;

use futures_util::future::try_join_all;
use proto::level;

use super::periodic::{Periodic, RunsOn};
use crate::server::context::Context;
use crate::server::error::MetaServerError;
use crate::server::scheduler::repairs::Repairs;
use crate::server::seal::Sealer;

pub(super) struct ChunkShortening {
    repairs: Rc<Repairs>,
    sealer: Rc<Sealer>,
    examined: usize,
}

impl ChunkShortening {
    pub(super) fn new(repairs: &Rc<Repairs>, sealer: &Rc<Sealer>) -> ChunkShortening {
        ChunkShortening { repairs: Rc::clone(repairs), sealer: Rc::clone(sealer), examined: 0 }
    }
}

impl Periodic for ChunkShortening {
    const NAME: &str = "chunk-shortening";
    const RUNS_ON: RunsOn = RunsOn::Leader;

    fn state(&self) -> String {
        format!("{} failed repairs examined", self.examined)
    }

    async fn round(&mut self, context: &Context) -> Result<(), MetaServerError> {
        let chunks = self.repairs.take_too_short();
        if context.level() < level::SHORTENED_CHUNKS {
            return Ok(());
        }
        self.examined += chunks.len();
        try_join_all(chunks.into_iter().map(|chunk| self.sealer.shorten_if_end_is_lost(chunk))).await.map(drop)
    }
}
