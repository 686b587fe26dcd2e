//! Code that was written against a release must keep compiling.

use crate::failure::{Failure, Outcome, Problem};

#[test]
fn a_problem_can_be_built_and_taken_apart_without_further_fields() {
    let built = Failure::Problem(Problem {
        message: "cannot start".to_owned(),
        causes: vec!["no image".to_owned()],
        details: Vec::new(),
        hint: None,
        code: 2,
    });
    // A conversion from another error would make the type of this closure ambiguous.
    let pass_on = || {
        Outcome::<()>::Err(built)?;
        Ok(())
    };
    let outer = || -> Outcome {
        pass_on()?;
        Ok(())
    };
    match outer() {
        Err(Failure::Problem(Problem {
            message,
            causes: _,
            details: _,
            hint: _,
            code,
        })) => {
            assert_eq!((message.as_str(), code), ("cannot start", 2));
        }
        Err(Failure::Exit(_)) | Ok(()) => panic!("the problem was lost"),
    }
}
