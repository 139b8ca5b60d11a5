//! `bixi reclaim`, `bixi cluster set-compression`, and the table of raw bytes that `bixi usage` ends with.

use std::time::Duration;

use admin_api::space::{Reclaim, Reclaimed, SetCompression, Space};
use admin_api::status::GetStatus;
use cli::clients::admin::Admin;
use cli::failure::Failure;
use cli::flags::{ChangeArgs, Output};
use cli::output::progress::Progress;
use cli::output::{end_dry_run, print_result, printable, table};
use platform::Platform;
use types::size::format_size;

const POLL_PERIOD: Duration = Duration::from_millis(500);
/// How long `bixi reclaim` goes on asking a server that does not answer, as during a restart.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs `bixi reclaim`.
pub async fn reclaim(platform: Platform, change: ChangeArgs) -> Result<(), Failure> {
    let admin = Admin::new(&platform, &change.access)?;
    if change.dry_run {
        return describe_reclaimable(&admin, change.output).await;
    }
    let progress = Progress::start(&platform);
    progress.show("reclaiming");
    let followed = follow(&platform, &admin, &progress).await;
    progress.finish();
    let done = followed?;
    let freed = format_size(done.freed_bytes);
    match done {
        Reclaimed { chunks_left: count @ 1.., .. } => Err(Failure::partial(format!(
            "freed {freed}, but {count} chunks could not be rewritten; `bixi plan` says what they wait for"
        ))),
        Reclaimed { chunks_without_room: count @ 1.., .. } => Err(Failure::partial(format!(
            "freed {freed}, but the live bytes of {count} chunks fit nowhere; delete more, or add a disk with `bixi disk add DIR`"
        ))),
        _ => print_result(change.output, &done, &format!("freed {freed} of the disks")),
    }
}

async fn follow(platform: &Platform, admin: &Admin, progress: &Progress) -> Result<Reclaimed, Failure> {
    let clock = platform.clock();
    let request = Reclaim { id: platform.random().next_u64() >> 11 };
    let mut answered = None;
    let mut bytes_left = 0;
    loop {
        match admin.call(&request).await {
            Ok(reply) if reply.done => return Ok(reply.body),
            Ok(reply) => {
                progress.expect(reply.bytes_left.saturating_sub(bytes_left));
                progress.add(bytes_left.saturating_sub(reply.bytes_left));
                bytes_left = reply.bytes_left;
                answered = Some(clock.now());
            }
            Err(failure) if failure.is_temporary() && answered.is_some_and(|at| clock.now() < at + PATIENCE) => {}
            Err(failure) => return Err(failure),
        }
        clock.sleep(POLL_PERIOD).await;
    }
}

async fn describe_reclaimable(admin: &Admin, output: Output) -> Result<(), Failure> {
    let space = admin.call(&GetStatus).await?.body.space;
    let space = space.ok_or_else(|| Failure::unavailable("the space is not counted yet; ask again in a moment"))?;
    if space.reclaimable_bytes + space.open_bytes + space.waiting_bytes == 0 {
        return Ok(());
    }
    let [dead, open, waiting] = [space.reclaimable_bytes, space.open_bytes, space.waiting_bytes].map(format_size);
    end_dry_run(
        output,
        &format!("would be freed: {dead} of dead data and up to {open} in open chunks; {waiting} would be compressed"),
    )
}

pub(super) async fn set_compression(
    platform: &Platform,
    on: bool,
    after_seconds: Option<u64>,
    change: &ChangeArgs,
) -> Result<(), Failure> {
    let admin = Admin::new(platform, &change.access)?;
    let before = admin.call(&GetStatus).await?.body.compression.unwrap_or_default();
    if on && !before.on {
        eprintln!(
            "bixi: warning: versions before 0.30 cannot read compressed data, and will be refused when they mount or attach"
        );
    }
    if on && !before.older_programs.is_empty() {
        let names = printable(&before.older_programs.join(", "));
        eprintln!("bixi: warning: nothing is compressed until these run the present version: {names}");
    }
    let done = admin.call(&SetCompression { on, after_seconds, dry_run: change.dry_run }).await?;
    let text = match on {
        true => format!("data is compressed {} s after its chunk is finished", done.after_seconds),
        false => "no more data is compressed; what is compressed stays so".to_owned(),
    };
    if !change.dry_run {
        return print_result(change.output, &done.json, &text);
    }
    if (before.on, before.after_seconds) == (on, done.after_seconds) {
        return Ok(());
    }
    end_dry_run(change.output, &format!("would be set: {text}"))
}

/// The raw bytes by what they hold, and what can be gained.
pub fn as_table(space: &Space) -> String {
    let row = |(name, bytes): (&str, u64)| {
        let about = match name {
            "dead" if space.reclaimable_bytes > 0 => {
                format!("`bixi reclaim` frees {}", format_size(space.reclaimable_bytes))
            }
            "live" if space.saved_bytes > 0 => format!("compression has saved {}", format_size(space.saved_bytes)),
            _ => String::new(),
        };
        let percent = bytes as f64 * 100.0 / space.total_bytes.max(1) as f64;
        vec![name.to_owned(), format_size(bytes), format!("{percent:.1}%"), about]
    };
    let rows = Vec::from_iter(space.parts().into_iter().chain([("total", space.total_bytes)]).map(row));
    table(&["ON THE DISKS", "RAW BYTES", "SHARE", ""], &rows)
}
