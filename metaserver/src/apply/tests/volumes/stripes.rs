//! Promises of apply about changes that go straight into stripes: no owner would miss one in its replay.

use proto::level;

use super::*;

impl Journal {
    fn take_stripes(&mut self) -> Outcome {
        let chunks = vec![self.world.chunk()];
        let body = TakeChunks {
            volume: self.volume.id,
            epoch: self.epoch,
            chunks,
            is_for_striped_changes: true,
            ..TakeChunks::default()
        };
        self.world.command(1, Body::TakeChunks(body))
    }

    fn checkpoint_stripes(&mut self, root: u64, sequence: u64, stripes_from_order: Option<u64>) -> VolumeRow {
        let body = Checkpoint {
            volume: self.volume.id,
            epoch: self.epoch,
            root: vec![ExtentRow { logical: 0, chunk: root, offset: 0, len: 10 }],
            sequence,
            stripes_from_order,
            ..Checkpoint::default()
        };
        assert_eq!(self.world.command(1, Body::Checkpoint(body)).refusal(), None);
        self.row()
    }

    fn row(&self) -> VolumeRow {
        Txn::new(&self.world.store).get(&keys::volume("v")).expect("store is sound").expect("its row")
    }

    fn take_over(&mut self, replays_stripes: bool) -> Option<Refusal> {
        let body = AttachVolume {
            name: "v".into(),
            owner: "o".into(),
            take_over: true,
            replays_stripes,
            ..Default::default()
        };
        let refusal = self.world.command(1, Body::AttachVolume(body)).refusal();
        self.epoch = self.row().epoch;
        refusal
    }
}

#[test]
fn older_program_cannot_own_a_volume_whose_stripes_need_a_replay() {
    let mut journal = Journal::new();
    let root = journal.chunk();
    assert_eq!(journal.take_over(false), None);
    assert_eq!(journal.take_stripes().refusal(), None);
    let epoch = journal.epoch;
    assert_eq!(journal.take_over(false), Some(Refusal::VolumeBusy));
    assert_eq!(journal.epoch, epoch, "the refusal has fenced the owner");

    journal.checkpoint_stripes(root, 5, Some(2));
    journal.detach(6);
    assert_eq!(journal.take_over(false), Some(Refusal::VolumeBusy), "the index lacks a record");

    assert_eq!(journal.take_over(true), None);
    journal.checkpoint_stripes(root, 6, Some(2));
    journal.detach(6);
    assert_eq!(journal.take_over(false), None);
    assert_eq!(journal.row().from_order, journal.row().next_order, "it would read the stripes as copies");
}

#[test]
fn replay_of_stripes_starts_at_their_first_chunk_and_never_moves_back() {
    let mut journal = Journal::new();
    let root = journal.chunk();
    assert_eq!(journal.checkpoint_stripes(root, 1, Some(1)).stripes_from_order, None);
    journal.chunk();
    journal.take_stripes();
    journal.take_stripes();
    assert_eq!(journal.row().stripes_from_order, Some(2));
    let starts = [Some(1), None, Some(3)].map(|order| journal.checkpoint_stripes(root, 2, order).stripes_from_order);
    assert_eq!(starts, [Some(2), Some(2), Some(3)]);
}

#[test]
fn only_commands_that_concern_stripes_need_their_level() {
    for (concerns_stripes, needed) in [(false, level::FIRST), (true, level::STRIPED_CHANGES)] {
        let bodies = [
            Body::AttachVolume(AttachVolume { replays_stripes: concerns_stripes, ..AttachVolume::default() }),
            Body::TakeChunks(TakeChunks { is_for_striped_changes: concerns_stripes, ..TakeChunks::default() }),
            Body::Checkpoint(Checkpoint { stripes_from_order: concerns_stripes.then_some(0), ..Checkpoint::default() }),
        ];
        assert_eq!(bodies.map(|body| body.rule().level), [needed; 3]);
    }
}
