"""Create the table of visits."""

import sqlalchemy as sa
from alembic import op

revision: str = "1"
down_revision: str | None = None


def upgrade() -> None:
    op.create_table(
        "visit",
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("path", sa.Text, nullable=False),
    )
