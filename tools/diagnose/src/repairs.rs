//! Recommendations for repairing damage that remains after the incident, such as a broken crontab.
//!
//! They are derived directly from facts, so they appear whichever cause is found.

use crate::facts::Fact;
use crate::model::RecommendationOut;
use crate::words::Localised;

/// Returns a recommendation for each fact that needs a manual repair.
pub fn repairs(facts: &[Fact]) -> Vec<RecommendationOut> {
    facts
        .iter()
        .filter(|f| f.rule == "config.crontab-broken")
        .map(|f| RecommendationOut {
            urgency: Localised::new("now", &[]),
            owner: Localised::new("system", &[]),
            text: Localised::new(
                "restore the crontab on {host}: cron runs none of its entries until then ({fact})",
                &[("host", &f.host), ("fact", &f.id)],
            ),
            cause: f.rule.clone(),
            facts: vec![f.id.clone()],
        })
        .collect()
}
