# A shell and its tools. The suite copies the machine's busybox into the build context.
FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir /tmp /www && uname -m >/built-on
STOPSIGNAL KILL
CMD ["sleep", "infinity"]
