//! How clients reach a branch or a moment of the past (`docs/branch-access.md`, and "Branches" in `wire/README.md`).
//!
//! | module | runs in | does |
//! |---|---|---|
//! | `destination` | the parent | finds the branch that a startup packet names |
//! | `forwarding` | the parent | decides whether an authenticated client may connect, and describes its login |
//! | `private_login` | the branch | starts the session for such a description |
//! | `roles` | both | copies the parent's roles to the branch |
//! | `past_login` | both | takes a role's privileges of today to its session in the past |
//! | `past_watch` | the parent | notices when those privileges change |
//! | `preparation` | the branch | cleans a new branch, and runs its init script |

mod destination;
mod forwarding;
mod past_login;
mod past_watch;
mod preparation;
mod private_login;
mod roles;

pub use destination::{Destination, parse_time, parse_time_from_now};
pub(crate) use destination::{add_interval, is_destination_option};
pub use forwarding::ForwardedSession;
pub(crate) use forwarding::{PUBLIC, branch_manager, find_grantee, may_connect};
pub use past_login::{PastLogin, update_past_privileges};
pub use redoubt_statement::branch_mode::{BranchMode, INTERNAL_LOGIN_PARAMETER};
pub(crate) use roles::RolesBeforeStatement;
