//! Ends of nodes, and how their clients came back.

use admin_api::{
    failovers::{FailoverFile, FailoverView, HandleOutcome, PLAIN_HANDLES, ReturnView},
    routes::GetFailovers,
};
use maud::{Html, html};

use super::{Section, date, table, text};
use crate::{
    api::{Api, Failed},
    chart::bar,
};

pub(super) async fn sections(api: &Api) -> Result<Vec<Section>, Failed> {
    let failovers: Vec<FailoverView> = api.call(GetFailovers).await?;
    let markup = html! {
        p .quiet {
            "Times are measured from the last contact with the node. The nodes that observed a \
             failover keep up to 50 records, also across restarts. " (PLAIN_HANDLES)
        }
        @if failovers.is_empty() {
            p { "The nodes that have answered have no failover on record." }
        }
        @for failover in &failovers { (of_failover(failover)) }
    };
    Ok(vec![Section::new("failovers", markup)])
}

fn of_failover(failover: &FailoverView) -> Html {
    let begin = failover.begin_ms();
    let ends = failover.clients.iter();
    let end = ends.map(|client| client.write_ms.unwrap_or_default().max(client.last_ms));
    let end = end
        .chain(failover.noticed_ms)
        .max()
        .unwrap_or_default()
        .max(0);
    let span = (begin, end);
    let (is_bad, is_open) = (
        failover.lost > 0,
        failover.waiting > 0 || !failover.is_complete,
    );
    html! {
        article {
            h2 { (failover.title()) }
            p {
                span.state .bad[is_bad] .doubtful[is_open && !is_bad] .good[!is_open && !is_bad] { (failover.outcome()) }
                " " span.quiet { (date(&failover.ended)) }
            }
            @if failover.steps().len() + failover.clients.len() > 1 {
                table .timeline {
                    thead { tr { th { "Step" } th { "After" } th { span .unseen { "Timeline" } } } }
                    tbody {
                        @for (step, at) in failover.steps() {
                            tr {
                                th scope="row" data-label="Step" { (step) }
                                td data-label="After" { (after(at, begin)) }
                                td .line { (bar("step", (at, at), span)) }
                            }
                        }
                        @for client in &failover.clients { (of_client(client, span)) }
                    }
                }
            }
            @if !failover.files.is_empty() {
                (table(["File", "Client", "Outcome", "Reason"], failover.files.iter().map(of_file), ""))
            }
        }
    }
}

fn of_client(client: &ReturnView, span: (i64, i64)) -> Html {
    let begin = span.0;
    html! {
        tr {
            th scope="row" data-label="Step" {
                (client.user) " " span .quiet { (client.client) }
                " back at node " (client.node) " with " (client.handles)
                @if client.handles == 1 { " handle" } @else { " handles" }
            }
            td data-label="After" {
                (after(client.first_ms, begin))
                @if let Some(write) = client.write_ms { ", writes after " (after(write, begin)) }
            }
            td .line {
                (bar("client", (client.first_ms, client.write_ms.unwrap_or(client.last_ms)), span))
            }
        }
    }
}

/// A time from the last sign of the node on.
fn after(at: i64, begin: i64) -> String {
    let ms = at - begin;
    if ms < 10_000 {
        format!("{ms} ms")
    } else {
        format!("{}.{} s", ms / 1000, ms % 1000 / 100)
    }
}

fn of_file(file: &FailoverFile) -> [Html; 4] {
    let class = match file.outcome {
        HandleOutcome::Lost => "bad",
        HandleOutcome::Waiting => "doubtful",
        HandleOutcome::Kept => "good",
    };
    [
        html! { (file.path) " on " (file.share) },
        html! { (file.user) " " span.quiet { (file.client) } },
        html! { span.state.(class) { (file.outcome.word()) } },
        text(&file.reason),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_is_told_from_the_last_sign_to_the_first_write() {
        let failover = FailoverView {
            node: 2,
            ended: "2026-01-02T03:04:05.000Z".to_owned(),
            cause: "process_gone".to_owned(),
            last_seen_ms: Some(-30),
            detected_ms: Some(-25),
            noticed_ms: Some(1),
            notices: 4,
            clients: vec![ReturnView {
                user: "<i>".to_owned(),
                node: 3,
                handles: 1,
                first_ms: 200,
                last_ms: 200,
                write_ms: Some(250),
                ..ReturnView::default()
            }],
            ..FailoverView::default()
        };
        let text = of_failover(&failover).into_string();
        for words in [
            "03:04:05",
            "its process exited",
            "5 ms",
            "4 witness registrations notified",
            "230 ms, writes after 280 ms",
            "&lt;i&gt;",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
