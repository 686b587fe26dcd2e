FROM orc/demo
COPY pages /pages
