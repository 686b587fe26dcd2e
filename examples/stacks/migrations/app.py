"""Records each request in the database, and answers with the number of visits."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from sqlalchemy import create_engine, text

DATABASE = create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)


class Visit(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with DATABASE.begin() as connection:
            connection.execute(text("insert into visit (path) values (:path)"), {"path": self.path})
            count = connection.execute(text("select count(*) from visit")).scalar()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"visit {count}\n".encode())


ThreadingHTTPServer(("", 8000), Visit).serve_forever()
